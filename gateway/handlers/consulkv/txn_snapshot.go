package consulkv

import (
	"context"
	"errors"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
)

const maxSnapshotReads = 512 // keys that all transactions together read at a time

func newSnapshotQueue(set *limits.Set) *limits.Queue {
	return set.Declare("txn_reads", maxSnapshotReads, "keys that transactions read at a time", "add a gateway").
		Queue(maxSnapshotReads, 5*time.Second, "too many transactions are under way here: try again in a moment")
}

// snapshot returns what some keys held at one moment, and charges t.mem with it.
func (s *server) snapshot(ctx context.Context, t *transaction, set kv.ReadSet, opt authz.ReadOptions) (
	held authz.Snapshot, err error,
) {
	// Under an intent it doesn't queue: those that are admitted may all be waiting for that intent.
	if reads := set.Reads(); reads > 1 && !opt.UnderIntent {
		if err := s.store.AcquireThroughStall(ctx, s.snapshots, reads); err != nil {
			return held, err
		}
		defer s.snapshots.Release(reads)
	}
	held, err = s.store.Snapshot(ctx, t.client, t.keys, set, opt, t.mem)
	switch {
	case errors.Is(err, authz.ErrNeverQuiet):
		return held, status500(httpapi.Overloaded, "these keys change too often for a snapshot read: try again, or "+
			"read fewer keys")
	case errors.Is(err, kv.ErrTooLarge):
		return held, tooLarge("the trees of this transaction are too large to hold in memory (-max-inflight %d): "+
			"name smaller ones, or list them with ?recurse", s.values.MaxInflight)
	}
	return held, err
}
