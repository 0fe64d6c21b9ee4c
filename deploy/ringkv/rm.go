package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/internal/client"
	"ringkv/gateway/record"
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
	err := c.gateway.CheckExists(ctx, c.arg())
	missing := errors.Is(err, client.ErrNoKey)
	// A folder may also be a key, as Consul's UI creates it. To delete only that isn't what is meant.
	if missing || err == nil && strings.HasSuffix(c.arg(), "/") {
		err = c.refuseFolder(ctx)
	}
	f, failed := errors.AsType[*client.Failure](err)
	switch isOdd := !client.IsConsulName(c.arg()); {
	case missing && err == nil && (!isOdd || !c.mayBePinned(ctx)):
		return c.explainNoKey(ctx)
	case missing && err == nil:
		if err = c.deleteByTransaction(ctx); errors.Is(err, errNotInConsul) {
			return c.explainNoKey(ctx)
		}
	case err == nil:
		err = c.gateway.Write(ctx, client.Request{Method: http.MethodDelete, Path: client.KeyRoute(c.arg()),
			Key: c.arg()})
	case isOdd && failed && f.Status == http.StatusNotImplemented:
		err = c.deleteByTransaction(ctx)
	}
	if err != nil {
		return fmt.Errorf("rm %s through the gateway %s: %w", printable(c.arg()), c.gateway, err)
	}
	hint("deleted %s, through the gateway %s", printable(c.arg()), c.gateway)
	return nil
}

// mayBePinned reports whether -consul-keys leaves the key to Consul, or the token may not know.
func (c call) mayBePinned(ctx context.Context) bool {
	table, err := readOwnKey[folderTable](ctx, c.gateway, record.FoldersKey)
	return err != nil || table.isPinned(c.arg())
}

var errNotInConsul = errors.New("there is no such key in Consul, or the token may not delete it")

// deleteByTransaction deletes a key that Consul has, and that no path can name there.
func (c call) deleteByTransaction(ctx context.Context) error {
	body, err := json.Marshal(api.TxnOps{{KV: &api.KVTxnOp{Verb: api.KVGet, Key: c.arg()}},
		{KV: &api.KVTxnOp{Verb: api.KVDelete, Key: c.arg()}}})
	if err != nil {
		return err
	}
	err = c.gateway.Write(ctx, client.Request{Method: http.MethodPut, Path: "/v1/txn", Body: body})
	if f, ok := errors.AsType[*client.Failure](err); ok && f.Status == http.StatusConflict {
		return errNotInConsul
	}
	return err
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
