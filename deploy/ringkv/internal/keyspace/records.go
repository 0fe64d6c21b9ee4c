// Package keyspace reads what several groups of commands need: present records, old values and the owners of folders. It
// also shows how a value changes. Start reading at EachRecord, then Compare.
package keyspace

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

// This file reads the records from which plans are made: with their versions, metadata and holders.

// EachRecord calls do with each key that has a prefix, in order.
func EachRecord(ctx context.Context, c cli.Call, prefix string, do func(record.Record) error) error {
	bar := output.BeginReading(ctx, prefix, nil)
	defer bar.Finish()
	return EachRecordAfter(ctx, c, prefix, "", func(rec record.Record) error {
		bar.Add(1)
		return do(rec)
	})
}

// EachRecordAfter is EachRecord for the keys behind after. It shows no progress.
func EachRecordAfter(ctx context.Context, c cli.Call, prefix, after string, do func(record.Record) error) error {
	keys := Exporter{Gateway: c.Gateway, Prefix: prefix, after: after,
		Write: func(line []byte, holder keyfile.Holder) error {
			now, err := keyfile.ParseLine(line)
			if err != nil {
				return err
			}
			now.Lock = holder.Lock()
			return do(now)
		}}
	return keys.Run(ctx, "/export")
}

// ExportPath returns the route that exports the keys as of c.At.
func ExportPath(c cli.Call) string {
	if c.At.IsZero() {
		return "/export"
	}
	return "/at/" + c.At.String() + "/export"
}

// ReadRecord returns what a key holds, with only its Key if it has no value.
func ReadRecord(ctx context.Context, c cli.Call, key string) (record.Record, error) {
	rec := record.Record{Key: key}
	if err := keyname.Check(key); err != nil {
		return rec, fmt.Errorf("%s: %w", output.Printable(key), err)
	}
	// If a proxy drops ?key, the gateway takes the prefix, whose first line is the key's.
	line, err := client.FirstLine(c.Gateway.FetchWithRetry(ctx, client.Request{Path: ExportPath(c),
		Query: url.Values{"key": {key}, "prefix": {key}, "locks": {""}}}))
	if err != nil {
		return rec, fmt.Errorf("read %s: %w", output.Printable(key), err)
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

// ReadArgument is ReadRecord for the first argument, which has to exist.
func ReadArgument(ctx context.Context, c cli.Call) (record.Record, error) {
	rec, err := ReadRecord(ctx, c, c.Arg())
	if err != nil || rec.Exists() {
		return rec, err
	}
	switch err := c.Gateway.CheckExists(ctx, c.Arg()); {
	case err == nil:
		return rec, fmt.Errorf("%s is in Consul, where this command doesn't reach: use ringkv get and put", output.Printable(c.Arg()))
	case !errors.Is(err, client.ErrNoKey): // Consul may have the key
		return rec, fmt.Errorf("read %s: %w", output.Printable(c.Arg()), err)
	}
	return rec, ExplainNoKey(ctx, c)
}

// ExplainNoKey returns the error for an argument that is no key, with the likeliest next step.
func ExplainNoKey(ctx context.Context, c cli.Call) error {
	advice, folder := c.LeadingSlashAdvice(), strings.TrimSuffix(c.Arg(), "/")+"/"
	if isFolder, _ := c.Gateway.HasFolder(ctx, folder); isFolder { // it is only for the advice
		advice = ". It is a folder: ringkv ls " + output.ShellOperand(folder) + " lists its keys"
	} else if advice == "" {
		advice = ". ringkv ls lists the keys, and ringkv log shows whether this one was deleted"
	}
	return c.NoSuchKey(fmt.Errorf("%w %s at %s%s", client.ErrNoKey, output.Printable(c.Arg()), c.Gateway, advice))
}

// FirstExported returns the line of the first key that begins with the argument, nil if there is none.
func FirstExported(ctx context.Context, c cli.Call) ([]byte, error) {
	return client.FirstLine(c.Gateway.Fetch(ctx, client.Request{Path: "/export", Query: url.Values{"prefix": {c.Arg()}}}))
}

// ReadBody reads the body of a response that is one value.
func ReadBody(body io.Reader) ([]byte, error) {
	value, err := io.ReadAll(io.LimitReader(body, input.MaxValue+1))
	if err != nil {
		return nil, client.Truncated(err)
	} else if len(value) > input.MaxValue {
		return nil, errors.New("the response is larger than any value: is this a gateway of ringkv?")
	}
	return value, nil
}

// ReadOwnKey returns the value of one of ringkv's own keys. It is zero if the key has none, or one that isn't a T.
func ReadOwnKey[T any](ctx context.Context, gateway *client.Client, key string) (value T, err error) {
	err = gateway.Call(ctx, client.Request{Path: "/kv/" + key, Query: url.Values{"raw": {""}}}, &value)
	if client.FailureOf(err).Missing || errors.Is(err, client.ErrUnreadable) {
		return *new(T), nil
	}
	return value, err
}
