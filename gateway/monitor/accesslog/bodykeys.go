package accesslog

import (
	"context"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/monitor/top"
	"ringkv/hashring/base/reqtrace"
)

// This file collects the keys in the bodies of requests. Handlers note them before they authorize them, so that the
// line of a denied request has them too.

// NoteOperations records the keys and prefixes of a transaction.
func NoteOperations(ctx context.Context, ops consul.TxnOps) {
	reqtrace.WithNames(ctx, func(n *reqtrace.Names) {
		for _, op := range ops {
			if op.KV != nil {
				isPrefix, isWrite := top.KindOf(op.KV)
				n.Of(isWrite).Add(op.KV.Key, isPrefix)
			}
		}
	})
}

// NoteDenied records the operations of a transaction that were denied. As in Consul, its status doesn't show that.
func NoteDenied(ctx context.Context, ops consul.TxnOps) {
	reqtrace.WithNames(ctx, func(n *reqtrace.Names) {
		for _, op := range ops {
			isPrefix, _ := top.KindOf(op.KV)
			n.Denied.Add(op.KV.Key, isPrefix)
		}
	})
}

// NoteChanges records the keys of an atomic change.
func NoteChanges(ctx context.Context, changes []changeset.Change) {
	reqtrace.WithNames(ctx, func(n *reqtrace.Names) {
		for _, c := range changes {
			n.Of(!c.Check).Add(c.Key, false)
		}
	})
}

// NoteWrites records keys that a request asks to change.
func NoteWrites(ctx context.Context, keys []string) {
	reqtrace.WithNames(ctx, func(n *reqtrace.Names) {
		for _, name := range keys {
			n.Writes.Add(name, false)
		}
	})
}
