package replica_test

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/handoff"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore"
)

// A troubledStore is a store whose disk can be held up, fail, or have lost things.
type troubledStore struct {
	*jsonstore.Store
	applying sync.Mutex
	applies  []store.Batch
	gate     chan struct{} // if set, each Apply takes one token first
	fail     error
	damaged  sync.Map      // has the keys that can't be read; a replica's background work looks at it, too
	looked   func()        // if set, called when Get has the record
	listed   func()        // if set, called when List has passed all keys
	listing  chan struct{} // if set, each List takes one token first
	full     atomic.Bool
	noMemory atomic.Bool // for new keys

	batchBytes int // replaces BatchBytes, unless it is 0

	readsAhead atomic.Int64 // counts the calls of ReadAhead
	gets       atomic.Int64 // counts the calls of Get, also those of the Cache
	keysRead   atomic.Int64 // counts the keys of Read
}

type countingCache struct {
	store.Cache
	gets *atomic.Int64
}

func (c countingCache) Get(key string) (record.Record, bool, error) {
	c.gets.Add(1)
	return c.Cache.Get(key)
}

func (s *troubledStore) Cache() store.Cache {
	if cache := s.Store.Cache(); cache != nil {
		return countingCache{cache, &s.gets}
	}
	return nil
}

func (s *troubledStore) ReadAhead(context.Context) { s.readsAhead.Add(1) }

func (s *troubledStore) damage(key string) { s.damaged.Store(key, true) }

func (s *troubledStore) isDamaged(key string) bool {
	_, is := s.damaged.Load(key)
	return is
}

func (s *troubledStore) BatchBytes() int { return cmp.Or(s.batchBytes, s.Store.BatchBytes()) }

func (s *troubledStore) Full() bool { return s.full.Load() || s.Store.Full() }

func (s *troubledStore) ShortOfMemory() bool { return s.noMemory.Load() || s.Store.ShortOfMemory() }

func (s *troubledStore) HasMemoryFor(key string, staged int, urgent bool) bool {
	if s.noMemory.Load() {
		_, exists := s.Head(key)
		return exists
	}
	return s.Store.HasMemoryFor(key, staged, urgent)
}

func newStore() *troubledStore {
	return &troubledStore{Store: jsonstore.InMemory(jsonstore.Options{Manual: true,
		History: 7 * 24 * time.Hour, HistoryBytes: 1 << 30})}
}

func (s *troubledStore) Apply(b store.Batch) error {
	if s.gate != nil {
		<-s.gate
	}
	if s.fail != nil {
		return s.fail
	}
	s.applying.Lock() // some tests store records beside the committer
	s.applies = append(s.applies, b)
	s.applying.Unlock()
	return s.Store.Apply(b)
}

func (s *troubledStore) List(prefix, after string, fn func(store.Listed) bool) error {
	if s.listing != nil {
		<-s.listing
	}
	if s.listed != nil {
		defer s.listed()
	}
	return s.Store.List(prefix, after, fn)
}

func (s *troubledStore) Get(key string) (record.Record, bool, error) {
	s.gets.Add(1)
	if s.isDamaged(key) {
		return record.Record{}, false, fmt.Errorf("%w: %q", store.ErrCorrupt, key)
	}
	rec, ok, err := s.Store.Get(key)
	if s.looked != nil {
		s.looked()
	}
	return rec, ok, err
}

func (s *troubledStore) Read(keys []store.Listed, fn func(int, record.Record, error) bool) {
	s.keysRead.Add(int64(len(keys)))
	s.Store.Read(keys, func(i int, rec record.Record, err error) bool {
		if s.isDamaged(keys[i].Key) {
			rec, err = record.Record{}, store.ErrCorrupt
		}
		return fn(i, rec, err)
	})
}

func (s *troubledStore) Head(key string) (store.Head, bool) {
	if s.isDamaged(key) {
		return store.Head{Damaged: true}, true
	}
	return s.Store.Head(key)
}

// A fixture is a running replica of node a among a, b and c, in a synctest bubble.
type fixture struct {
	*replica.Replica
	t     *testing.T
	store *troubledStore
	view  *placement.View
	moves *handoff.Handoff // nil unless the fixture is joining
	stop  func()
}

func view(t *testing.T, disk string) *placement.View {
	t.Helper()
	doc, err := placement.First([]placement.Node{{ID: "a", Weight: 1, Disk: disk},
		{ID: "b", Weight: 1}, {ID: "c", Weight: 1}}, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	v, err := placementtest.NewView(doc, &placement.Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// start runs a replica over st; it has learned the view if learn is set.
func start(t *testing.T, st *troubledStore, learn bool) *fixture {
	t.Helper()
	return startWith(t, st, learn, replica.Options{})
}

func startWith(t *testing.T, st *troubledStore, learn bool, opt replica.Options) *fixture {
	t.Helper()
	opt.ID, opt.Disk, opt.Queue = "a", "disk-a", 8
	r, err := replica.New(st, opt)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	f := &fixture{Replica: r, t: t, store: st, view: view(t, "disk-a"),
		stop: func() { cancel(); running.Wait() }}
	t.Cleanup(f.stop)
	if learn {
		if err := r.Found(ctx, f.view); err != nil {
			t.Fatal(err)
		}
	}
	return f
}

func ver(ms int) record.Version { return record.Version{HLC: uint64(ms) << 11, Writer: 1} }

func (f *fixture) replicas(key string) *placement.ReplicaSet {
	return f.view.ReplicaSet(hashring.SlotOf(key))
}

func (f *fixture) request(op wire.Op, key string, v record.Version, value string) *wire.Request {
	return &wire.Request{Op: op, ReplicaSet: f.replicas(key), Key: key,
		AskedFirst: op == wire.OpWrite, Record: record.Record{Key: key, Version: v,
			Value: []byte(value)}}
}

// send hands a request in and returns where the answer will be.
func (f *fixture) send(req *wire.Request) <-chan wire.Response {
	answer := make(chan wire.Response, 1)
	f.Handle(req, func(r wire.Response) { answer <- r })
	return answer
}

func (f *fixture) want(req *wire.Request, status wire.Status) wire.Response {
	f.t.Helper()
	r := <-f.send(req)
	if r.Status != status {
		f.t.Fatalf("op %d of %q: %v (%s), want %v", req.Op, req.Key, r.Status, r.Detail, status)
	}
	return r
}

func (f *fixture) wantRead(key, value string) {
	f.t.Helper()
	set := f.replicas(key)
	r := f.want(&wire.Request{Op: wire.OpRead, ReplicaSet: set, Key: key}, wire.OK)
	if string(r.Record.Value) != value {
		f.t.Fatalf("read of %q = %q, want %q", key, r.Record.Value, value)
	}
	h := f.want(&wire.Request{Op: wire.OpRead, ReplicaSet: set, Key: key, HeadOnly: true}, wire.OK)
	if h.Record.Version != r.Record.Version || h.Record.Value != nil {
		f.t.Fatalf("read of %q without its value = %v, want version %v and no value", key, h.Record,
			r.Record.Version)
	}
}

func bubble(t *testing.T, test func(t *testing.T)) { t.Helper(); synctest.Test(t, test) }
