package changecmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// eachInFolder calls do with the Records of a folder that the user has named, with or without its slash. It fails if that has no
// keys.
func eachInFolder(ctx context.Context, c cli.Call, name string, do func(record.Record) error) error {
	found := 0
	err := client.ForEach(c.Gateway.Records(ctx, cli.AsFolder(name)), func(now record.Record) error {
		found++
		return do(now)
	})
	if found == 0 && err == nil && name != cli.AsFolder(name) {
		keyErr := c.Gateway.CheckExists(ctx, name)
		if client.FailureOf(keyErr).Transient {
			return keyErr
		} else if keyErr == nil {
			return fmt.Errorf("%s is a key, and no folder: leave out -r", output.Printable(name))
		}
	}
	return c.WithName(cli.AsFolder(name)).ExplainEmptyList(found, err)
}

// mentionNamesake warns if the argument of a command with -r also names a key, which isn't in the folder.
func mentionNamesake(ctx context.Context, c cli.Call) {
	if name := c.Arg(); name != cli.AsFolder(name) && c.Gateway.CheckExists(ctx, name) == nil {
		c.Hint("the key %s isn't in the folder %s, and is left alone. For that key, run the command without -r",
			output.Printable(name), output.Printable(cli.AsFolder(name)))
	}
}

// checkEmptied looks at a folder that a plan has emptied. New keys get a remark. It is an error if clients still see keys
// that Consul has there.
func checkEmptied(ctx context.Context, c cli.Call, folder string) error {
	for _, err := range c.Gateway.Records(ctx, folder) {
		if err == nil {
			c.Hint("%s isn't empty: somebody has created keys there since the plan, and those stay", output.Printable(folder))
			return nil
		}
	}
	if c.Gateway.LeftOut() == "" {
		return nil
	}
	hasKeys, err := c.Gateway.HasFolder(ctx, folder)
	if err != nil {
		return fmt.Errorf("ringkv has no key left in %s, but can't tell whether Consul has: %w", output.Printable(folder), err)
	}
	if hasKeys {
		return fmt.Errorf("ringkv has no key left in %s, but those in Consul stay: ringkv ls -r lists them", output.Printable(folder))
	}
	return nil
}

// findInConsul returns the first key of a folder that matters and that an export has left out because Consul has it, or "".
func findInConsul(ctx context.Context, c cli.Call, folder string, matters func(key string) bool) (string, error) {
	if c.Gateway.LeftOut() == "" {
		return "", nil
	}
	missed := map[string]bool{}
	bothStores := client.Lister{Gateway: c.Gateway, Prefix: folder, Recursive: true, PageSize: 1000}
	for key, err := range bothStores.All(ctx) {
		if err != nil {
			return "", fmt.Errorf("can't tell whether Consul has keys in %s: %w", output.Printable(folder), err)
		}
		if matters(key) {
			missed[key] = true
		}
	}
	for now, err := range c.Gateway.Records(ctx, folder) {
		if err != nil {
			return "", err
		}
		delete(missed, now.Key)
	}
	for _, key := range slices.Sorted(maps.Keys(missed)) {
		if err := c.Gateway.CheckExists(ctx, key); !errors.Is(err, client.ErrNoKey) { // it may have been deleted since the list
			return key, err
		}
	}
	return "", nil
}
