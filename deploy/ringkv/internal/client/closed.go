package client

import (
	"context"
	"net/http"

	"ringkv/gateway/formats/rebuild"
)

// This file has a command's part in a rebuilt cluster, which is closed to clients until its keys are restored.

// JoinRestore marks all further requests as part of a restore, so that a closed cluster serves them.
func (c *Client) JoinRestore() { c.isRestoring.Store(true) }

// HasFoundClosed reports whether a response since JoinRestore has said that the cluster is closed.
func (c *Client) HasFoundClosed() bool { return c.foundClosed.Load() }

// Open lets clients into a closed cluster.
func (c *Client) Open(ctx context.Context) error {
	return c.Call(ctx, Request{Method: http.MethodPost, Path: rebuild.OpenPath}, new(struct{}))
}

// WaitsForRestore reports whether a request has failed because its keys aren't restored yet. That takes an operator, so only
// commands that run for good retry it.
func WaitsForRestore(err error) bool {
	return FailureOf(err).waitsForRestore
}
