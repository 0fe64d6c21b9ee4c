package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/input"
	"ringkv/deploy/internal/output"
)

var getCommand = command{
	name: "get", args: "KEY", about: "prints the value of KEY", run: onKey(runGet),
	more: `
  ringkv get app/db/host
  ringkv get app/logo > logo.png

A pipe or a file gets exactly the bytes of the value. On a terminal, control
characters and invalid UTF-8 are shown as escapes such as \x1b, and the output ends
with a newline. The exit status is 1 if KEY doesn't exist.`,
}

func runGet(ctx context.Context, c call) error {
	var value []byte // read completely first, so that a failure prints no partial value
	err := c.gateway.Retry(ctx, func() (bool, error) {
		resp, err := c.gateway.OpenValue(ctx, c.arg())
		if err != nil {
			return false, err
		}
		defer resp.Body.Close()
		if value, err = io.ReadAll(io.LimitReader(resp.Body, input.MaxValue+1)); err != nil {
			return false, client.Truncated(err)
		} else if len(value) > input.MaxValue {
			return false, errors.New("the answer is larger than any value: is this a gateway of ringkv?")
		}
		return false, nil
	})
	if c.needsTransaction(ctx, err) {
		value, err = c.getByTransaction(ctx)
	}
	if errors.Is(err, client.ErrNoKey) {
		return c.explainNoKey(ctx)
	} else if err != nil {
		return fmt.Errorf("get %s: %w", printable(c.arg()), err)
	}
	if output.IsTerminal(c.out) {
		value = output.ForTerminal(value)
	}
	_, err = c.out.Write(value)
	return err
}
