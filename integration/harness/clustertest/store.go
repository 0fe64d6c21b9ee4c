package clustertest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
)

// A Store is one gateway's coordinator, with a hook before each call. Calls to the embedded
// Coordinator bypass the hook, and so do Seed, Fill, Remove, Held and Keys.
type Store struct {
	*coordinator.Coordinator
	Cluster *Cluster

	hook       atomic.Pointer[Hook]
	omitValues atomic.Bool
}

// A Hook is called before an operation, perhaps from several goroutines at a time. It may count,
// wait or write. If it returns an error, the operation returns that, and has no effect.
type Hook func(op Op, key string) error

// An Op is a kind of call to the coordinator.
type Op string

// The kinds of calls. The key of a List or DeleteTree is its prefix; that of a Transact, its keys joined by spaces.
const (
	Get        Op = "get"
	List       Op = "list"   // also Scan and Changes
	Put        Op = "put"    // also Replace
	Delete     Op = "delete" // without a condition
	Change     Op = "change" // also PutIf, DeleteIf and ChangeWithIntent
	Transact   Op = "transact"
	DeleteTree Op = "delete tree"
)

// timeout is so long that a stalled machine fails no test which runs in real time.
const timeout = time.Minute

// NewStore returns a Store on a Cluster of its own.
func NewStore(t testing.TB) *Store {
	t.Helper()
	return New(t).NewStore()
}

// NewStore returns the Store of another gateway.
func (c *Cluster) NewStore() *Store {
	c.t.Helper()
	clock := record.NewClock(time.Now, c.writers.Add(1), record.DefaultMaxSkew)
	requests, err := coordinator.New(c.View, c, clock, coordinator.Options{Timeout: timeout, IsGateClosed: c.isUpgrading.Load})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(requests.Close)
	for _, n := range c.nodes {
		n.UseDecisions(requests)
	}
	return &Store{Coordinator: requests, Cluster: c}
}

// Before replaces the hook. It may be nil.
func (s *Store) Before(hook Hook) { s.hook.Store(&hook) }

// OmitValues has List and Scan return no values from now on, as if all were too large to come along.
// The caller then has to Get each.
func (s *Store) OmitValues() { s.omitValues.Store(true) }

func (s *Store) before(op Op, key string) error {
	if hook := s.hook.Load(); hook != nil && *hook != nil {
		return (*hook)(op, key)
	}
	return nil
}

// Seed writes records, in no particular order. One with a Lock gets that lock, and clients know one with
// an Origin by that version.
func (s *Store) Seed(records ...record.Record) {
	s.Cluster.t.Helper()
	var writes errgroup.Group
	writes.SetLimit(128) // they share the replicas' commits
	for _, rec := range records {
		writes.Go(func() (err error) {
			if rec.Lock == nil && rec.Origin.IsZero() {
				_, err = s.Coordinator.Put(context.Background(), rec)
				return err
			}
			_, _, err = s.Coordinator.ChangeWithIntent(context.Background(), rec.Key,
				coordinator.Intent{Locking: rec.Lock != nil},
				func(record.Record) (*record.Record, error) { return &rec, nil })
			return err
		})
	}
	s.check(writes.Wait())
}

// Fill writes keys, each with its name as its value.
func (s *Store) Fill(keys ...string) {
	s.Cluster.t.Helper()
	records := make([]record.Record, len(keys))
	for i, key := range keys {
		records[i] = record.Record{Key: key, Value: []byte(key)}
	}
	s.Seed(records...)
}

// Remove deletes a key.
func (s *Store) Remove(key string) {
	s.Cluster.t.Helper()
	_, _, err := s.Coordinator.Delete(context.Background(), key)
	s.check(err)
}

// Held returns what a key holds.
func (s *Store) Held(key string) record.Record {
	s.Cluster.t.Helper()
	rec, err := s.Coordinator.Get(context.Background(), key, coordinator.ReadOptions{})
	s.check(err)
	return rec
}

// Keys returns the keys that a list of everything has.
func (s *Store) Keys() (keys []string) {
	s.Cluster.t.Helper()
	scan := kv.Scanner{From: s.Coordinator}
	for page, err := range scan.Pages(context.Background()) {
		s.check(err)
		keys = append(keys, coordinator.Keys(page.Keys)...)
	}
	return keys
}

// check doesn't stop the test, since hooks may run on other goroutines.
func (s *Store) check(err error) {
	s.Cluster.t.Helper()
	if err != nil {
		s.Cluster.t.Error(err)
	}
}

// Get calls the hook, and then the coordinator.
func (s *Store) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (
	rec record.Record, err error,
) {
	if err := s.before(Get, key); err != nil {
		return rec, err
	}
	return s.Coordinator.Get(ctx, key, opt)
}

// ReadBatch settles no key while there is a hook, so that the hook sees each key's own Get.
func (s *Store) ReadBatch(ctx context.Context, keys []string, values bool) ([]*record.Record, time.Time) {
	if hook := s.hook.Load(); hook != nil && *hook != nil {
		return make([]*record.Record, len(keys)), time.Time{}
	}
	return s.Coordinator.ReadBatch(ctx, keys, values)
}

// List calls the hook, and then the coordinator.
func (s *Store) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	page coordinator.Page, err error,
) {
	if err := s.before(List, prefix); err != nil {
		return page, err
	}
	opt.Values = opt.Values && !s.omitValues.Load()
	return s.Coordinator.List(ctx, prefix, after, limit, opt)
}

// Scan calls the hook, and then the coordinator.
func (s *Store) Scan(ctx context.Context, prefix string, opt coordinator.FollowOptions,
	page func([]coordinator.Entry, string) (bool, error)) (next *coordinator.Cursor, err error) {
	if err := s.before(List, prefix); err != nil {
		return next, err
	}
	opt.Values = opt.Values && !s.omitValues.Load()
	return s.Coordinator.Scan(ctx, prefix, opt, func(keys []coordinator.Entry, upTo string) (bool, error) {
		values, err := page(keys, upTo)
		return values && !s.omitValues.Load(), err
	})
}

// Changes calls the hook, and then the coordinator.
func (s *Store) Changes(ctx context.Context, prefix string, since *coordinator.Cursor,
	opt coordinator.FollowOptions) (keys []coordinator.Entry, next *coordinator.Cursor, err error) {
	if err := s.before(List, prefix); err != nil {
		return keys, next, err
	}
	return s.Coordinator.Changes(ctx, prefix, since, opt)
}

// Put calls the hook, and then the coordinator.
func (s *Store) Put(ctx context.Context, rec record.Record) (v record.Version, err error) {
	if err := s.before(Put, rec.Key); err != nil {
		return v, err
	}
	return s.Coordinator.Put(ctx, rec)
}

// Replace calls the hook, and then the coordinator.
func (s *Store) Replace(ctx context.Context, rec record.Record, keep func(record.Record) bool) (
	v record.Version, err error,
) {
	if err := s.before(Put, rec.Key); err != nil {
		return v, err
	}
	return s.Coordinator.Replace(ctx, rec, keep)
}

// Delete calls the hook, and then the coordinator.
func (s *Store) Delete(ctx context.Context, key string) (v record.Version, deleted bool, err error) {
	if err := s.before(Delete, key); err != nil {
		return v, deleted, err
	}
	return s.Coordinator.Delete(ctx, key)
}

// PutIf calls the hook, and then the coordinator.
func (s *Store) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (
	v record.Version, err error,
) {
	if err := s.before(Change, rec.Key); err != nil {
		return v, err
	}
	return s.Coordinator.PutIf(ctx, rec, holds)
}

// DeleteIf calls the hook, and then the coordinator.
func (s *Store) DeleteIf(ctx context.Context, key string, holds coordinator.Condition) (
	v record.Version, deleted bool, err error,
) {
	if err := s.before(Change, key); err != nil {
		return v, deleted, err
	}
	return s.Coordinator.DeleteIf(ctx, key, holds)
}

// Change calls the hook, and then the coordinator.
func (s *Store) Change(ctx context.Context, key string, f func(record.Record) *record.Record) (
	before, after record.Record, err error,
) {
	if err := s.before(Change, key); err != nil {
		return before, after, err
	}
	return s.Coordinator.Change(ctx, key, f)
}

// ChangeWithIntent calls the hook, and then the coordinator.
func (s *Store) ChangeWithIntent(ctx context.Context, key string, intent coordinator.Intent,
	f func(record.Record) (*record.Record, error)) (before, after record.Record, err error) {
	if err := s.before(Change, key); err != nil {
		return before, after, err
	}
	return s.Coordinator.ChangeWithIntent(ctx, key, intent, f)
}

// Transact calls the hook, and then the coordinator.
func (s *Store) Transact(ctx context.Context, t coordinator.Transaction) (v record.Version, err error) {
	if err := s.before(Transact, strings.Join(t.Keys, " ")); err != nil {
		return v, err
	}
	return s.Coordinator.Transact(ctx, t)
}

// DeleteTree calls the hook, and then the coordinator.
func (s *Store) DeleteTree(ctx context.Context, t coordinator.TreeDeletion) (*record.Deletion, error) {
	if err := s.before(DeleteTree, t.Prefix); err != nil {
		return nil, err
	}
	return s.Coordinator.DeleteTree(ctx, t)
}

// ChangeBatch batches no key while there is a hook, so that the hook sees each key's own write.
func (s *Store) ChangeBatch(ctx context.Context, b coordinator.Batch) []coordinator.BatchResult {
	if hook := s.hook.Load(); hook != nil && *hook != nil {
		return coordinator.NotBatched(len(b.Keys))
	}
	return s.Coordinator.ChangeBatch(ctx, b)
}

// ReadHeads reads no key while there is a hook, so that the hook sees each key's own read.
func (s *Store) ReadHeads(ctx context.Context, keys []string) []*record.Record {
	if hook := s.hook.Load(); hook != nil && *hook != nil {
		return make([]*record.Record, len(keys))
	}
	return s.Coordinator.ReadHeads(ctx, keys)
}
