package consulkv

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/folders"
	"ringkv/gateway/limits"
	"ringkv/gateway/record"
)

const (
	snapshotReads    = 32 // keys that a transaction reads at a time
	snapshotTries    = 30
	maxSnapshotReads = 512 // keys that all transactions together read at a time
	// maxTwoPasses is well below the time for which nodes keep a tombstone. Once that is collected, a tree
	// doesn't show that a key came and went.
	maxTwoPasses = 5 * time.Minute
)

func newSnapshotQueue(set *limits.Set) *limits.Queue {
	return set.Declare("txn_reads", maxSnapshotReads, "keys that transactions read at a time", "add a gateway").
		Queue(maxSnapshotReads, 5*time.Second, "too many transactions are under way here: try again in a moment")
}

// A readSet is what a transaction reads besides the keys that it writes.
type readSet struct {
	keys  []string
	trees []tree
}

func (r readSet) empty() bool { return len(r.keys)+len(r.trees) == 0 }

// without returns r without some single keys, which are sorted.
func (r readSet) without(keys []string) readSet {
	r.keys = slices.DeleteFunc(slices.Clone(r.keys), func(key string) bool {
		_, found := slices.BinarySearch(keys, key)
		return found
	})
	return r
}

// A snapshot is what some keys held at one moment, and the room that the values take.
type snapshot struct {
	held   map[string]record.Record
	mem    *limits.Account
	digest uint64 // sum of the hashes of all records in the trees, tombstones included
}

// snapshot reads keys until none has changed from one time to the next. Then all held these values
// at the moment between. To read each key once isn't enough: of two writes, it may show the later one
// alone. Deletions have versions, too, so a key that came and went is noticed.
func (s *server) snapshot(ctx context.Context, mem *limits.Account, set readSet, opt coordinator.ReadOptions) (
	snapshot, error,
) {
	reads := min(len(set.keys)+snapshotReads*len(set.trees), snapshotReads)
	if reads > 1 && !opt.UnderIntent { // those that are admitted may all be waiting for that intent
		if err := s.snapshots.Acquire(ctx, reads); err != nil {
			return snapshot{}, err
		}
		defer s.snapshots.Release(reads)
	}
	var before map[string]record.Version
	var digest uint64
	var lastBegan time.Time
	for pass, began := 1, time.Now(); pass <= snapshotTries; pass++ {
		passBegan := time.Now()
		now := snapshot{mem: mem, held: make(map[string]record.Record, len(set.keys))}
		err := s.readKeys(ctx, &now, set.keys, opt)
		for i := 0; i < len(set.trees) && err == nil; i++ {
			err = s.readTree(ctx, &now, set.trees[i], opt)
		}
		versions := now.versions()
		same := pass > 1 && now.digest == digest && maps.Equal(versions, before)
		if err != nil || reads == 1 || same && time.Since(lastBegan) < maxTwoPasses {
			return now, err
		}
		mem.Close() // only the values of the last pass are kept
		before, digest, lastBegan = versions, now.digest, passBegan
		if len(set.trees) > 0 && folders.GivesUp(pass, began) {
			break
		}
		opt.Pause = folders.PauseAfter(pass, passBegan)
	}
	return snapshot{}, status500(httpapi.Overloaded, "these keys change all the time, so nobody can "+
		"say what they hold at one moment: try again, or read fewer")
}

// readKeys adds what some keys hold to now.
func (s *server) readKeys(ctx context.Context, now *snapshot, keys []string, opt coordinator.ReadOptions) error {
	var mu sync.Mutex // guards now
	read := func(ctx context.Context, key string) error {
		rec, err := s.Store.Get(ctx, key, opt)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		return s.addRecord(now, key, rec)
	}
	if len(keys) == 1 { // as in each fenced write, which is spared a goroutine
		return read(ctx, keys[0])
	}
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(snapshotReads)
	for _, key := range keys {
		reads.Go(func() error { return read(ctx, key) })
	}
	return reads.Wait()
}

// addRecord adds a record to now, if there is room for it.
func (s *server) addRecord(now *snapshot, key string, rec record.Record) error {
	if err := now.mem.Grow(len(rec.Value)); err != nil {
		return err
	}
	now.held[key] = rec
	return nil
}

func (now snapshot) versions() map[string]record.Version {
	versions := make(map[string]record.Version, len(now.held))
	for key, rec := range now.held {
		versions[key] = rec.Known()
	}
	return versions
}
