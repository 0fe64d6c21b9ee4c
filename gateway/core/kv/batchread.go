package kv

import (
	"context"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// This file reads the single keys of a Snapshot in batches, and its second pass without values. A key that a batch doesn't
// settle gets a read of its own.

// A BatchReader is a Reader that reads many keys at a time. *coordinator.Coordinator documents the method.
type BatchReader interface {
	ReadBatch(ctx context.Context, keys []string, values bool) []*record.Record
}

var _ BatchReader = (*coordinator.Coordinator)(nil)

// batchReader returns nil if the reads of p can't be batched.
func (p *pass) batchReader(opt coordinator.ReadOptions) BatchReader {
	if opt.Stale || opt.LastReplica != nil || opt.From != nil || opt.Cut != nil {
		return nil
	}
	batches, _ := p.from.(BatchReader)
	return batches
}

// readKeys reads single keys, MaxReads at a time.
func (p *pass) readKeys(ctx context.Context, keys []string, opt coordinator.ReadOptions) error {
	batches := p.batchReader(opt)
	for chunk := range slices.Chunk(keys, MaxReads) {
		listed := unread(chunk)
		if batches != nil && len(chunk) > 1 {
			for i, rec := range batches.ReadBatch(ctx, chunk, true) {
				listed[i].Record = rec
			}
		}
		if err := fetchEach(ctx, p.from, opt, listed, p.keep); err != nil {
			return err
		}
	}
	return nil
}

// isUnchanged reports whether a further pass, which reads only versions, finds all keys as p has read them. It is false for
// a set with trees.
func (p *pass) isUnchanged(ctx context.Context, set ReadSet, opt coordinator.ReadOptions) bool {
	batches := p.batchReader(opt)
	if batches == nil || len(set.Trees) > 0 {
		return false
	}
	for chunk := range slices.Chunk(set.Keys, MaxReads) {
		for i, rec := range batches.ReadBatch(ctx, chunk, false) {
			if rec == nil || rec.Version != p.held[chunk[i]].Version {
				return false
			}
		}
	}
	return time.Since(p.began) < maxTwoPasses
}
