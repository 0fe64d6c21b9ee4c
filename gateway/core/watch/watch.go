// Package watch implements the watches behind blocking queries: it waits for changes of a key, or
// of all keys with a prefix. It keeps no history of changes. Package stream builds on its topics.
//
//	client ──┐
//	client ──┼─► topic "app/a" ──► 1. ask its replicas to report the next change (wire.OpWatch)
//	client ──┘                     2. read the key from those replicas
//	                               3. when one reports, or its connection ends: back to 1
//
// All clients that wait for the same key or prefix share one topic, and so one read after a change.
// The topic of a prefix keeps its folder in a cache, and reads only the keys that have changed.
//
// A client may miss a value that was soon replaced, but never the latest one. A read is answered by
// a quorum of replicas, and each of them had noted the watch before. An acknowledged write is on a
// quorum, too. So some replica has answered the read, and stored the write later: it reports. A
// replica also reports when it promises a later epoch of its slot, since the next write may go to
// other replicas. For a prefix, it leaves out epochs that the topic knew when it asked: the topic
// watches enough of their replicas, or else it polls.
//
// Start reading at Key, then topic.run.
package watch

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/foldercache"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/clients"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A Summary is what a list holds, in short. Two lists of one prefix with the same Hash hold the
// same keys, each with the same version.
type Summary struct {
	Keys int
	Hash uint32
}

// Add adds a key, with the version by which clients know its value. Keys may come in any order.
func (s *Summary) Add(key string, version record.Version) {
	s.Keys++
	s.Hash += foldercache.Hash(key, version)
}

// A Store reads what is there. *coordinator.Coordinator is one.
type Store interface {
	Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error)
	foldercache.Store
}

// A Waiter serves blocking queries: a Watcher, which documents the methods, or one that shows a rollout or a past time.
type Waiter interface {
	Key(ctx context.Context, key string, done func(record.Record) bool) (record.Record, error)
	List(ctx context.Context, prefix string, done func(Summary) bool) (Summary, error)
}

// A FolderCache has the folders that clients watch or list repeatedly. Watcher implements it, and documents the methods.
type FolderCache interface {
	Folder(ctx context.Context, spec foldercache.Spec, done func(Summary) bool) (*foldercache.Snapshot, error)
	Cached(ctx context.Context, spec foldercache.Spec) (*foldercache.Snapshot, error)
}

// Options configure a Watcher.
type Options struct {
	Store Store
	View  func() *placement.View // returns the current view; nil until one is known
	Peers coordinator.Peers      // carries wire.OpWatch
	// ForgetWatches is wire.Pool.ForgetWatches. It is nil if Peers keeps no memory for a watch.
	ForgetWatches func(to map[chan<- wire.Reply]bool)
	// Admit is httpapi.Cluster.Admit. A wait may outlast the admission of its request, so it ends with
	// another one. It may be nil.
	Admit func(context.Context) error
	// Now dates the reads of folders. If it is nil, the system clock does.
	Now func() time.Time

	// CacheBytes bounds the memory of cached folders; 32 MiB if 0. A folder that doesn't fit is
	// listed in full after each change.
	CacheBytes int64
	Metrics    prometheus.Registerer // may be nil
	Limits     *limits.Set           // may be nil
}

const (
	readEvery = 50 * time.Millisecond // the least time between two reads of a topic with one client
	linger    = 5 * time.Second       // how long a topic outlives its last client: most come back
	maxTopics = 16384                 // above this number, topics without clients are evicted

	// maxReading bounds the topics of keys that read at a time, and those of folders. When a node
	// restarts, all of them want to, and they must leave room on the connections for clients' requests.
	maxReading = 1024
)

// A Watcher is safe for concurrent use.
type Watcher struct {
	opt    Options
	ctx    context.Context
	cancel context.CancelFunc
	parts  sync.WaitGroup // the goroutines of the topics

	cache *foldercache.Cache

	onLockChange atomic.Pointer[func()]

	readingKeys, readingFolders *semaphore.Weighted
	manyTopics                  *limits.Limit
	clients                     *clients.Table // is told the number of topics that have clients

	mu     sync.Mutex // guards what follows, and the topics' clients and idle
	topics map[target]*topic
	unused map[target]*topic // the topics without clients

	abandoned map[chan<- wire.Reply]bool // the channels of ended topics: see forget.go
}

// New returns a Watcher, which must be closed.
func New(opt Options) *Watcher {
	if opt.Admit == nil {
		opt.Admit = func(context.Context) error { return nil }
	}
	w := &Watcher{opt: opt, topics: map[target]*topic{}, unused: map[target]*topic{},
		abandoned:   map[chan<- wire.Reply]bool{},
		cache:       foldercache.New(opt.Store, cmp.Or(opt.CacheBytes, 32<<20), opt.Metrics, opt.Limits),
		readingKeys: semaphore.NewWeighted(maxReading), readingFolders: semaphore.NewWeighted(maxReading)}
	if opt.Now != nil {
		w.cache.Now = opt.Now
	}
	w.manyTopics = opt.Limits.Declare("watched_names", maxTopics, "watched keys and folders",
		"spread the watching clients over more gateways")
	w.clients = opt.Limits.Clients()
	w.clients.OnTrimUnusedWatches(w.trimUnused)
	w.ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// OnLockChange has f called when a watched key that a session held is about to be read again. f must not block.
func (w *Watcher) OnLockChange(f func()) { w.onLockChange.Store(&f) }

// Close ends all topics, and returns when they have ended. Clients that still wait get what there
// is.
func (w *Watcher) Close() {
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.parts.Wait()
	w.cache.Close()
}

// Key waits until done accepts what key holds, and returns that. If the deadline of ctx passes, Key
// returns what the key holds by then. If ctx is cancelled or the Watcher closes, Key may return
// what the client knows already. Errors are those of the Store and of Admit.
func (w *Watcher) Key(ctx context.Context, key string, done func(record.Record) bool) (
	record.Record, error,
) {
	rec, _, err := w.DatedKey(ctx, key, done)
	return rec, err
}

// DatedKey is Key, and also returns when the read of the record began.
func (w *Watcher) DatedKey(ctx context.Context, key string, done func(record.Record) bool) (
	_ record.Record, began time.Time, _ error,
) {
	s, err := w.awaitKey(ctx, key, done)
	if refusal := w.opt.Admit(ctx); refusal != nil {
		return record.Record{}, time.Time{}, refusal
	}
	return s.rec, s.began, err
}

func (w *Watcher) awaitKey(ctx context.Context, key string, done func(record.Record) bool) (*state, error) {
	called := time.Now()
	t := w.join(keyTarget(key))
	defer w.leave(t)
	for ctx.Err() == nil && w.ctx.Err() == nil {
		s := t.last.Load()
		if !s.began.IsZero() && done(s.rec) {
			if s.began.After(called) {
				return s, nil
			}
			// That was read before the call, and the client may know something newer.
			fresh, err := w.readKey(hiddenDeadline{ctx}, key, nil)
			if (err != nil && ctx.Err() == nil) || (err == nil && done(fresh.rec)) {
				return fresh, err
			}
		}
		select {
		case <-s.next:
		case <-ctx.Done():
		case <-w.ctx.Done():
		}
	}
	s := t.last.Load()
	if !s.began.IsZero() && !done(s.rec) && !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return s, nil
	}
	return w.readKey(context.WithoutCancel(ctx), key, nil)
}

// A hiddenDeadline ends with its Context, but doesn't tell when. A read that knew the deadline of a wait would set a
// timer of its own, and could fail just before the wait has ended.
type hiddenDeadline struct{ context.Context }

// Deadline implements context.Context.
func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

// readKey reads a key from the nodes for which from returns true, or from any if from is nil.
func (w *Watcher) readKey(ctx context.Context, key string, from func(node string) bool) (s *state, err error) {
	s = &state{began: time.Now()}
	s.rec, err = w.opt.Store.Get(ctx, key, coordinator.ReadOptions{From: from})
	return s, err
}

// A target is what somebody waits for: a folder, or else the key in Prefix.
type target struct {
	foldercache.Spec
	folder bool
	// isUnread says that the topic of a folder only passes the nodes' reports on: see Watcher.Notify.
	isUnread bool
}

func keyTarget(key string) target { return target{Prefix: key} }

// A state is what a read of a key has found.
type state struct {
	began time.Time // when the read began
	rec   record.Record
	next  chan struct{} // closed when its topic has read again
}

// join returns the topic of a target, which goes on until everybody has left.
func (w *Watcher) join(what target) *topic {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := w.topics[what]
	if t == nil {
		w.makeRoomLocked()
		t = newTopic(w, what)
		if w.ctx.Err() == nil {
			w.topics[what] = t
			ctx, end := context.WithCancel(w.ctx)
			t.end = end
			w.parts.Go(func() {
				defer end()
				t.run(ctx)
				w.forgetWatches(t)
			})
		}
	}
	t.clients++
	if t.clients == 1 {
		w.clients.Watched.Add(1)
	}
	delete(w.unused, what)
	return t
}

// makeRoomLocked ends a topic that has no clients if there are too many topics.
func (w *Watcher) makeRoomLocked() {
	if len(w.topics) >= maxTopics && len(w.unused) > 0 {
		w.manyTopics.Reached()
		w.endOneUnusedLocked()
	}
}

// trimUnused ends all but keep of the topics that have no clients.
func (w *Watcher) trimUnused(keep int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for range len(w.unused) - keep {
		w.endOneUnusedLocked()
	}
}

func (w *Watcher) endOneUnusedLocked() {
	for what, t := range w.unused {
		t.end()
		delete(w.topics, what)
		delete(w.unused, what)
		return
	}
}

func (w *Watcher) leave(t *topic) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t.clients--
	if t.clients > 0 {
		return
	}
	w.clients.Watched.Add(-1)
	if w.topics[t.target] == t {
		t.idle, w.unused[t.target] = time.Now(), t
	}
}

// perClient divides a delay by the number of a topic's clients. For each client, the nodes then get no more reads
// than if it had a gateway to itself.
func (w *Watcher) perClient(t *topic, delay time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return delay / time.Duration(max(t.clients, 1))
}

// ended removes a topic that has had no client for as long as linger says. It reports whether it
// did.
func (w *Watcher) ended(t *topic) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.clients > 0 || time.Since(t.idle) < linger {
		return false
	}
	if w.topics[t.target] == t { // otherwise a new topic has replaced t
		delete(w.topics, t.target)
		delete(w.unused, t.target)
	}
	return true
}
