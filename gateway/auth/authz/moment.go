package authz

import (
	"context"
	"errors"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
)

// This file makes a response show its keys as they were at one moment: see kv.Repeat and kv.AtCut.

// ListHistory spares handlers the import of package coordinator.
type ListHistory = coordinator.History

// NewPastReader is NewReader for a point-in-time read, whose keys are of one moment anyway.
func NewPastReader(from kv.Reader) *Reader { return &Reader{from: from, isPast: true} }

// Repeat is kv.Repeat.
func (r *Reader) Repeat(ctx context.Context, readsValues bool, read func(*Reader) error) error {
	if r.isPast {
		return kv.ErrTooLong // a past list needs no second pass, so the caller may stream it
	}
	return kv.Repeat(ctx, r.from, readsValues, func(from kv.Reader) error { return read(NewReader(from)) })
}

// AtCut is kv.AtCut. Without history, it returns r, whose lists are no snapshots.
func (r *Reader) AtCut(ctx context.Context, prefix string, history ListHistory) (_ *Reader, isSnapshot bool, _ error) {
	if r.isPast {
		return r, true, nil
	}
	from, err := kv.AtCut(ctx, r.from, prefix, history)
	if errors.Is(err, coordinator.ErrNoHistory) {
		return r, false, nil
	}
	return NewReader(from), true, err
}
