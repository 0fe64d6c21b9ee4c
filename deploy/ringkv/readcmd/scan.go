package readcmd

import (
	"context"
	"errors"
	"fmt"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
)

// scan calls do with each key that begins with the argument and that the token may read, in order, and counts the
// keys on bar. It holds one page of keys at most. If it returns nil, the scan was complete and has found a key, or
// there is no argument. A scan of the past goes on behind a value that was dropped from history, and fails at its end.
func scan(ctx context.Context, c cli.Call, at record.Version, bar *output.Progress, do func(record.Record) error) error {
	e := client.Export{Gateway: c.Gateway, Prefix: c.Arg(), Bar: bar}
	var dropped keyspace.DroppedKeys
	if !at.IsZero() {
		e.At = at.String()
		e.OnDropped = func(key string) {
			dropped.Note(key, keyspace.ErrDropped)
			c.Hint("%s is left out: %s", output.Printable(key), keyspace.DroppedReason) // the final error names only some keys
		}
	}
	err := client.ForEach(e.Lines(ctx), func(line client.ExportLine) error {
		rec, err := keyfile.ParseLine(line.Text)
		if err != nil {
			return fmt.Errorf("%w: %w", client.ErrUnreadable, err)
		}
		return do(rec)
	})
	// An export has all keys or none. A list is slower, but leaves out those that the token can't read.
	isPartial := client.FailureOf(err).Name == "forbidden" && e.Keys == 0 && at.IsZero() // lists have no past
	if isPartial {
		l := client.EntryLister{Gateway: c.Gateway, Prefix: c.Arg(), Recursive: true, Values: true}
		err = client.ForEach(l.All(ctx), func(k client.Entry) error {
			e.Keys++
			bar.Add(1)
			return do(record.Record{Key: k.Key, Value: k.Value, Version: k.Version, Type: k.Type, Flags: k.Flags,
				Expires: k.Expires})
		})
	}
	bar.Finish()
	switch {
	case err == nil && dropped.Err() != nil:
		return fmt.Errorf("the result has all keys but %d, since %w", dropped.Keys.N, dropped.Err())
	case err != nil && e.Keys > 0:
		dropped.Remark(c.Console)
		return fmt.Errorf("the result is incomplete after %s: %w", output.Count(e.Keys, "key"), err)
	case err == nil && isPartial && e.Keys == 0:
		return errNoneVisible
	case err == nil && isPartial:
		c.Hint(hiddenKeys)
	}
	return c.ExplainEmptyList(e.Keys, err)
}

const hiddenKeys = "keys that this token can't read are left out"

var errNoneVisible = errors.New("no key is visible there, but this token can't read all of them: set " +
	"CONSUL_HTTP_TOKEN to one with key:read on the prefix")
