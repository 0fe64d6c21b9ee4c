package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// This file reads the records from which plans are made: with their versions, metadata and holders.

// asFolder returns a name with the slash that a folder ends in.
func asFolder(name string) string { return strings.TrimSuffix(name, "/") + "/" }

// eachRecord calls do with each key that has a prefix, in order.
func (c call) eachRecord(ctx context.Context, prefix string, do func(record.Record) error) error {
	bar := output.BeginReading(ctx, prefix, nil)
	defer bar.Finish()
	return c.eachRecordAfter(ctx, prefix, "", func(rec record.Record) error {
		bar.Add(1)
		return do(rec)
	})
}

// eachRecordAfter is eachRecord for the keys behind after. It shows no progress.
func (c call) eachRecordAfter(ctx context.Context, prefix, after string, do func(record.Record) error) error {
	keys := exporter{gateway: c.gateway, prefix: prefix, after: after,
		write: func(line []byte, holder keyfile.Holder) error {
			now, err := keyfile.ParseLine(line)
			if err != nil {
				return err
			}
			now.Lock = holder.Lock()
			return do(now)
		}}
	return keys.run(ctx, "/export")
}

// eachInFolder is eachRecord for a folder that the user has named, with or without its slash. It fails if that has no
// keys.
func (c call) eachInFolder(ctx context.Context, name string, do func(record.Record) error) error {
	found := 0
	err := c.eachRecord(ctx, asFolder(name), func(now record.Record) error {
		found++
		return do(now)
	})
	if found == 0 && err == nil && name != asFolder(name) {
		keyErr := c.gateway.CheckExists(ctx, name)
		if f, failed := errors.AsType[*client.Failure](keyErr); failed && f.Transient {
			return keyErr
		} else if keyErr == nil {
			return fmt.Errorf("%s is a key, and no folder: leave out -r", printable(name))
		}
	}
	return call{gateway: c.gateway, args: []string{asFolder(name)}}.explainEmptyList(found, err)
}

// exportPath returns the route that exports the keys as of c.at.
func (c call) exportPath() string {
	if c.at.IsZero() {
		return "/export"
	}
	return "/at/" + c.at.String() + "/export"
}

// readRecord returns what a key holds, with only its Key if it has no value.
func (c call) readRecord(ctx context.Context, key string) (record.Record, error) {
	rec := record.Record{Key: key}
	if err := keyname.Check(key); err != nil {
		return rec, fmt.Errorf("%s: %w", printable(key), err)
	}
	// If a proxy drops ?key, the gateway takes the prefix, whose first line is the key's.
	line, err := client.FirstLine(c.gateway.FetchWithRetry(ctx, client.Request{Path: c.exportPath(),
		Query: url.Values{"key": {key}, "prefix": {key}, "locks": {""}}}))
	if err != nil {
		return rec, fmt.Errorf("read %s: %w", printable(key), err)
	} else if line == nil {
		return rec, nil
	}
	line, holder, err := keyfile.CutHolder(line)
	if err != nil {
		return rec, err
	}
	first, err := keyfile.ParseLine(line)
	if first.Lock = holder.Lock(); first.Key == key {
		rec = first
	}
	return rec, err
}

// readArgument is readRecord for the first argument, which has to exist.
func (c call) readArgument(ctx context.Context) (record.Record, error) {
	rec, err := c.readRecord(ctx, c.arg())
	if err != nil || rec.Exists() {
		return rec, err
	}
	switch err := c.gateway.CheckExists(ctx, c.arg()); {
	case err == nil:
		return rec, fmt.Errorf("%s is in Consul, where this command doesn't reach: use ringkv get and put", printable(c.arg()))
	case !errors.Is(err, client.ErrNoKey): // Consul may have the key
		return rec, fmt.Errorf("read %s: %w", printable(c.arg()), err)
	}
	return rec, c.explainNoKey(ctx)
}

// mentionNamesake warns if the argument of a command with -r also names a key, which isn't in the folder.
func (c call) mentionNamesake(ctx context.Context) {
	if name := c.arg(); name != asFolder(name) && c.gateway.CheckExists(ctx, name) == nil {
		hint("the key %s isn't in the folder %s, and is left alone. For that key, run the command without -r",
			printable(name), printable(asFolder(name)))
	}
}

// checkEmptied looks at a folder that a plan has emptied. New keys get a remark. It is an error if clients still see keys
// that Consul has there.
func (c call) checkEmptied(ctx context.Context, folder string) error {
	found := errors.New("found")
	if c.eachRecord(ctx, folder, func(record.Record) error { return found }) == found {
		hint("%s isn't empty: somebody has created keys there since the plan, and those stay", printable(folder))
		return nil
	}
	if c.gateway.LeftOut() == "" {
		return nil
	}
	hasKeys, err := c.gateway.HasFolder(ctx, folder)
	if err != nil {
		return fmt.Errorf("ringkv has no key left in %s, but can't tell whether Consul has: %w", printable(folder), err)
	}
	if hasKeys {
		return fmt.Errorf("ringkv has no key left in %s, but those in Consul stay: ringkv ls -r lists them", printable(folder))
	}
	return nil
}

// findInConsul returns the first key of a folder that matters and that eachRecord has left out because Consul has it, or "".
func (c call) findInConsul(ctx context.Context, folder string, matters func(key string) bool) (string, error) {
	if c.gateway.LeftOut() == "" {
		return "", nil
	}
	missed := map[string]bool{}
	bothStores := client.Lister{Gateway: c.gateway, Prefix: folder, Recursive: true, PageSize: 1000}
	if err := bothStores.Each(ctx, func(key string) error {
		if matters(key) {
			missed[key] = true
		}
		return nil
	}); err != nil {
		return "", fmt.Errorf("can't tell whether Consul has keys in %s: %w", printable(folder), err)
	}
	if err := c.eachRecord(ctx, folder, func(now record.Record) error {
		delete(missed, now.Key)
		return nil
	}); err != nil {
		return "", err
	}
	for _, key := range slices.Sorted(maps.Keys(missed)) {
		if err := c.gateway.CheckExists(ctx, key); !errors.Is(err, client.ErrNoKey) { // it may have been deleted since the list
			return key, err
		}
	}
	return "", nil
}
