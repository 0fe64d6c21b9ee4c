package main

import (
	"context"
	"fmt"
	"strings"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/program/settings"
)

// This file has what get, put, ls and rm share.

// onKey wraps a command that works on one key with the checks that come first.
func onKey(run func(context.Context, call) error) func(context.Context, call) error {
	return func(ctx context.Context, c call) error {
		if c.arg() == "" {
			return &settings.UsageError{Problem: "KEY is empty: is a variable of the shell not set?"}
		}
		if err := c.gateway.CheckIsGateway(ctx); err != nil {
			return err
		}
		return run(ctx, c)
	}
}

// explainNoKey returns the error for an argument that is no key, with the likeliest next step.
func (c call) explainNoKey(ctx context.Context) error {
	advice, folder := c.leadingSlashAdvice(), strings.TrimSuffix(c.arg(), "/")+"/"
	if isFolder, _ := c.gateway.HasFolder(ctx, folder); isFolder { // it is only for the advice
		advice = ". It is a folder: ringkv ls " + shellOperand(folder) + " lists its keys"
	} else if advice == "" {
		advice = ". ringkv ls lists the keys, and ringkv log shows whether this one was deleted"
	}
	return c.noSuchKey(fmt.Errorf("%w %s at %s%s", client.ErrNoKey, printable(c.arg()), c.gateway, advice))
}
