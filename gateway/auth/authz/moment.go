package authz

import (
	"context"

	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
)

// This file makes a response show its keys as they were at one moment: see kv.ReadOnce and kv.AtSnapshot.

// NewPastReader is NewReader for a point-in-time read, whose keys are of one moment anyway.
func NewPastReader(from kv.Reader) *Reader { return &Reader{from: from, isPast: true} }

// ReadOnce is kv.ReadOnce.
func (r *Reader) ReadOnce(readsValues bool, read func(*Reader) error) error {
	if r.isPast {
		return kv.ErrNeedsSnapshot // AtSnapshot costs nothing, and lets the caller stream the list
	}
	return kv.ReadOnce(r.from, readsValues, func(from kv.Reader) error { return read(NewReader(from)) })
}

// AtSnapshot is kv.AtSnapshot. The caller has to call release, also after an error.
func (r *Reader) AtSnapshot(ctx context.Context, tree kv.Tree, mem *limits.Account) (_ *Reader, release func(), _ error) {
	if r.isPast {
		return r, func() {}, nil
	}
	from, err := kv.AtSnapshot(ctx, r.from, tree, mem)
	return NewReader(from), from.Close, err
}
