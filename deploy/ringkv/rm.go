package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"ringkv/deploy/internal/client"
)

var rmCommand = command{
	name: "rm", args: "KEY", about: "deletes KEY", run: onKey(runRm),
	more: `
  ringkv rm app/db/host

It deletes one key, and refuses a folder that has keys. To delete those, use consul kv
delete -recurse with the gateway's address, or curl -X DELETE 'GATEWAY/v1/kv/app/?recurse'.
The exit status is 1 if KEY doesn't exist, if the delete failed, or if its outcome is
unknown: the message says which. ringkv undo restores a deleted key.`,
}

func runRm(ctx context.Context, c call) error {
	// Consul's API doesn't say whether a DELETE has found a key, so a typo would be a success.
	readErr := c.gateway.CheckExists(ctx, c.arg())
	var err error
	// A folder may also be a key, as Consul's UI creates it. To delete only that isn't what is meant.
	if errors.Is(readErr, client.ErrNoKey) || readErr == nil && strings.HasSuffix(c.arg(), "/") {
		err = c.refuseFolder(ctx)
	}
	switch {
	case err != nil:
	case c.needsTransaction(ctx, readErr):
		if _, err = c.getByTransaction(ctx); err == nil {
			err = c.deleteByTransaction(ctx)
		}
	case readErr == nil:
		err = c.gateway.Write(ctx, client.Request{Method: http.MethodDelete, Path: client.KeyRoute(c.arg()),
			Key: c.arg()})
	default:
		err = readErr
	}
	if errors.Is(err, client.ErrNoKey) {
		return c.explainNoKey(ctx)
	}
	if err != nil {
		return fmt.Errorf("rm %s through the gateway %s: %w", printable(c.arg()), c.gateway, err)
	}
	hint("deleted %s, through the gateway %s", printable(c.arg()), c.gateway)
	return nil
}

// refuseFolder returns an error if the argument, with or without its slash, is a folder with keys.
func (c call) refuseFolder(ctx context.Context) error {
	folder := strings.TrimSuffix(c.arg(), "/") + "/"
	isFolder, err := c.gateway.HasKeysBelow(ctx, folder)
	if !isFolder || err != nil {
		return err
	}
	const refusal = "this is a folder, and rm deletes single keys. "
	if !client.IsConsulName(folder) { // a recursive delete would clean the name, and hit another folder
		return errors.New(refusal + "ringkv ls -r lists them")
	}
	all := c.gateway.URLOf(client.Request{Path: client.ConsulKV + folder})
	all.User = nil
	return fmt.Errorf(refusal+"To delete all keys in it: curl -X DELETE '%s?recurse'. Without ?recurse, that deletes "+
		"only a key with the folder's name", &all)
}
