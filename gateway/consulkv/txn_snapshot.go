package consulkv

import (
	"context"
	"maps"
	"sync"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/admission"
	"ringkv/gateway/limits"
	"ringkv/gateway/record"
)

const (
	snapshotReads    = 32 // keys that a transaction reads at a time
	snapshotTries    = 30
	maxSnapshotReads = 512 // keys that all transactions together read at a time
)

func newSnapshotQueue(set *limits.Set) *admission.Queue {
	return admission.New(maxSnapshotReads, "transactions", set.Declare("txn_reads", maxSnapshotReads,
		"keys that transactions read at a time", "add a gateway"))
}

// A snapshot is what some keys held at one moment, and the room that the values take.
type snapshot struct {
	held map[string]record.Record
	room int
}

// snapshot reads keys until none has changed from one time to the next. Then all held these values
// at the moment between. To read each key once isn't enough: of two writes, it may show the later one
// alone. Deletions have versions, too, so a key that came and went is noticed.
func (s *server) snapshot(ctx context.Context, keys []string, opt coordinator.ReadOptions) (
	snapshot, error,
) {
	if reads := min(len(keys), snapshotReads); reads > 1 {
		if err := s.snapshots.Enter(ctx, reads); err != nil {
			return snapshot{}, err
		}
		defer s.snapshots.Leave(reads)
	}
	var before map[string]record.Version
	for range snapshotTries {
		now, err := s.readAll(ctx, keys, opt)
		versions := now.versions()
		if err != nil || len(keys) == 1 || maps.Equal(versions, before) {
			return now, err
		}
		s.values.Give(now.room) // only the values of the last pass are kept
		before = versions
	}
	return snapshot{}, status500(httpapi.Overloaded, "these keys change all the time, so nobody can "+
		"say what they hold at one moment: try again, or read fewer")
}

func (s *server) readAll(ctx context.Context, keys []string, opt coordinator.ReadOptions) (
	now snapshot, err error,
) {
	now.held = make(map[string]record.Record, len(keys))
	var mu sync.Mutex // guards now
	read := func(ctx context.Context, key string) error {
		rec, err := s.Store.Get(ctx, key, opt)
		if err != nil {
			return err
		}
		if err := s.values.Take(len(rec.Value)); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		now.held[key] = rec
		now.room += len(rec.Value)
		return nil
	}
	if len(keys) == 1 { // as in each fenced write, which is spared a goroutine
		err = read(ctx, keys[0])
		return now, err
	}
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(snapshotReads)
	for _, key := range keys {
		reads.Go(func() error { return read(ctx, key) })
	}
	err = reads.Wait() // now is complete only after Wait
	return now, err
}

func (now snapshot) versions() map[string]record.Version {
	versions := make(map[string]record.Version, len(now.held))
	for key, rec := range now.held {
		versions[key] = rec.Known()
	}
	return versions
}
