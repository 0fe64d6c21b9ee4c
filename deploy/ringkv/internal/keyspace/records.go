// Package keyspace reads what several groups of commands need: the key that is their argument, old values and the owners
// of folders. It also shows how a value changes. Start reading at ReadArgument, then Compare.
package keyspace

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// ReadArgument is Client.ReadRecord for the first argument, which has to exist.
func ReadArgument(ctx context.Context, c cli.Call) (record.Record, error) {
	rec, err := c.Gateway.ReadRecord(ctx, c.Arg())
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
	advice, folder := c.LeadingSlashAdvice(), cli.AsFolder(c.Arg())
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
