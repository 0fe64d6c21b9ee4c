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
	ReadBatch(ctx context.Context, keys []string, values bool) (found []*record.Record, heldSince time.Time)
}

var _ BatchReader = (*coordinator.Coordinator)(nil)

// batchReader returns nil if the reads of p can't be batched.
func (p *pass) batchReader(opt coordinator.ReadOptions) BatchReader {
	if opt.Stale || opt.LastReplica != nil || opt.From != nil || opt.Snapshot != nil {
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
		var heldSince time.Time
		if batches != nil && len(keys) > 1 {
			var found []*record.Record
			found, heldSince = batches.ReadBatch(ctx, chunk, true)
			for i, rec := range found {
				listed[i].Record = rec
			}
		}
		p.hasNewKey = p.hasNewKey || heldSince.IsZero() || !heldSince.Before(p.began)
		if err := fetchEach(ctx, p.from, opt, listed, p.keep); err != nil {
			return err
		}
	}
	return nil
}

// isUnchanged reports whether all keys were as p has read them when it began. Otherwise it reports whether a further pass,
// which reads only versions, finds them so. It is false for a set with trees.
func (p *pass) isUnchanged(ctx context.Context, set ReadSet, opt coordinator.ReadOptions) bool {
	batches := p.batchReader(opt)
	if batches == nil || len(set.Trees) > 0 {
		return false
	}
	if !p.hasNewKey {
		return true
	}
	for chunk := range slices.Chunk(set.Keys, MaxReads) {
		heads, _ := batches.ReadBatch(ctx, chunk, false)
		for i, rec := range heads {
			if rec == nil || rec.Version != p.held[chunk[i]].Version {
				return false
			}
		}
	}
	return time.Since(p.began) < maxTwoPasses
}
