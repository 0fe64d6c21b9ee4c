package watch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/limits"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// A fake is three nodes that all hold the same, and tell of changes.
type fake struct {
	view *placement.View

	mu      sync.Mutex // guards what follows
	records map[string]record.Record
	clock   uint64
	reads   int
	broken  error // what reads end with, after 2 s
	watches []watched
}

type watched struct {
	node string
	req  *wire.Request
	to   chan<- wire.Reply
}

func newFake(t *testing.T) *fake {
	t.Helper()
	var nodes []placement.Node
	snap := &placement.Snapshot{}
	for _, id := range []string{"a", "b", "c"} {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1})
		snap.Members = append(snap.Members, placement.Member{Addr: id + ":1",
			Member: hashring.Member{ID: id, Weight: 1}})
	}
	doc, err := placement.First(nodes, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placement.NewView(doc, snap)
	if err != nil {
		t.Fatal(err)
	}
	return &fake{view: view, records: map[string]record.Record{}}
}

func (f *fake) watcher(t *testing.T) *Watcher {
	w := New(Options{Store: f, Peers: f, View: func() *placement.View { return f.view },
		Limits: limits.New(nil)})
	t.Cleanup(w.Close)
	return w
}

func (f *fake) Silent(string) bool { return false }

func (f *fake) Send(
	node, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply,
) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watches = append(f.watches, watched{node, req, to})
}

func (f *fake) Get(_ context.Context, key string, opt coordinator.ReadOptions) (
	record.Record, error,
) {
	f.mu.Lock()
	f.reads++
	rec, err := f.records[key], f.asked(opt)
	f.mu.Unlock()
	if err != nil {
		time.Sleep(2 * time.Second) // fake time
	}
	return rec, err
}

// asked returns an error unless a quorum of the nodes may be asked.
func (f *fake) asked(opt coordinator.ReadOptions) error {
	n := 0
	for _, node := range []string{"a", "b", "c"} {
		if opt.From == nil || opt.From(node) {
			n++
		}
	}
	if n < 2 {
		return fmt.Errorf("%d nodes may be asked", n)
	}
	return f.broken
}

func (f *fake) List(_ context.Context, prefix, _ string, _ int, opt coordinator.ReadOptions) (
	page coordinator.Page, err error,
) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reads++
	for _, key := range slices.Sorted(maps.Keys(f.records)) {
		if strings.HasPrefix(key, prefix) {
			page.Keys = append(page.Keys, coordinator.Listed{Key: key, Version: f.records[key].Version})
		}
	}
	return page, f.asked(opt)
}

// put changes a key, and tells those that watch it.
func (f *fake) put(key string) record.Version {
	f.mu.Lock()
	f.clock++
	rec := record.Record{Key: key, Version: record.Version{HLC: f.clock}}
	f.records[key] = rec
	f.mu.Unlock()
	f.tell(func(w watched) bool {
		return w.req.Key == key || w.req.Prefix && strings.HasPrefix(key, w.req.Key)
	}, nil)
	return rec.Version
}

// tell answers some of the watches.
func (f *fake) tell(which func(watched) bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var rest []watched
	for _, w := range f.watches {
		if which(w) {
			w.to <- wire.Reply{Node: w.node, Response: wire.Response{Status: wire.OK}, Err: err}
		} else {
			rest = append(rest, w)
		}
	}
	f.watches = rest
}

func (f *fake) readSoFar() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reads
}

func other(than record.Version) func(record.Record) bool {
	return func(r record.Record) bool { return r.Version != than }
}

func TestManyClientsShareARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w, old := f.watcher(t), f.put("k")
		var clients sync.WaitGroup
		var next record.Version
		for range 1000 {
			clients.Go(func() {
				if got, err := w.Key(t.Context(), "k", other(old)); err != nil ||
					got.Version != next {
					t.Errorf("Key = %v, %v, want %v", got.Version, err, next)
				}
			})
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		before, began := f.readSoFar(), time.Now()
		next = record.Version{HLC: 2}
		f.put("k")
		clients.Wait()
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the change woke them after %v, want 100 ms", took)
		}
		time.Sleep(time.Second)
		if got := f.readSoFar() - before; before > 1 || got > 2 {
			t.Errorf("%d reads before the change and %d after it, want 1 and 2 at most", before,
				got)
		}
	})
}

func TestListWakesForEachKeyWithThePrefix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w := f.watcher(t)
		var seen Summary
		for i := range 3 {
			go func() { time.Sleep(time.Second); f.put("other"); f.put(fmt.Sprint("a/", i)) }()
			got, err := w.List(t.Context(), "a/", func(s Summary) bool { return s != seen })
			if err != nil || got.Keys != i+1 {
				t.Fatalf("List = %+v, %v, want %d keys", got, err, i+1)
			}
			seen = got
		}
	})
}

// A client may know of a write before the topic does.
func TestNobodyGetsSomethingOlder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w, first := f.watcher(t), f.put("k")
		go w.Key(t.Context(), "k", other(first))
		synctest.Wait()
		f.mu.Lock()
		f.records["k"] = record.Record{Key: "k", Version: record.Version{HLC: 9}}
		f.mu.Unlock() // whose nodes tell later
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		got, err := w.Key(ctx, "k", other(record.Version{HLC: 9}))
		if err != nil || got.Version.HLC != 9 {
			t.Errorf("Key = %v, %v, want the version that the client knows", got.Version, err)
		}
		f.put("k")
	})
}

// A connection that ends may have lost a message. Its node isn't read from until it has a watch.
func TestLostConnectionIsAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w, old := f.watcher(t), f.put("k")
		woken := make(chan struct{})
		go func() { defer close(woken); _, _ = w.Key(t.Context(), "k", other(old)) }()
		time.Sleep(time.Minute)
		f.mu.Lock()
		f.records["k"] = record.Record{Key: "k", Version: record.Version{HLC: 9}}
		f.mu.Unlock()
		f.tell(func(w watched) bool { return w.node == "b" }, errors.New("reset"))
		began := time.Now()
		<-woken
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the client woke after %v", took)
		}
	})
}

// While too few nodes answer, each read keeps asking them until its time is up.
func TestReadsThatFailAreFarApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.broken = errors.New("too few nodes answer")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := f.watcher(t).Key(ctx, "k", other(record.Version{})); err == nil {
			t.Error("a key that can't be read was read")
		}
		if got := f.readSoFar(); got > 26 {
			t.Errorf("%d reads of 2 s in a minute, want 2 s after every other one", got)
		}
	})
}

func TestTopicsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w := f.watcher(t)
		for i := range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := w.Key(ctx, fmt.Sprint(i), other(record.Version{}))
			if cancel(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(20 * time.Second)
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.topics)+len(w.unused) > 0 {
			t.Errorf("%d topics go on without a client", len(w.topics))
		}
	})
}

// The server stops, and a client knows of a write before the topic does.
func TestNobodyGetsSomethingOlderInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w, first := f.watcher(t), f.put("k")
		go w.Key(t.Context(), "k", other(first))
		synctest.Wait()
		f.mu.Lock()
		f.records["k"] = record.Record{Key: "k", Version: record.Version{HLC: 9}}
		f.mu.Unlock() // whose nodes tell later
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Millisecond, cancel)
		got, err := w.Key(ctx, "k", other(record.Version{HLC: 9}))
		if err != nil || got.Version.HLC != 9 {
			t.Errorf("Key = %v, %v, want the version that the client knows", got.Version, err)
		}
		f.put("k")
	})
}

// Clients that wait for a moment, each for another key, must not fill the memory.
func TestTopicsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w := f.watcher(t)
		go w.Key(t.Context(), "k", other(record.Version{}))
		synctest.Wait()
		w.mu.Lock()
		for i := range maxTopics - 1 {
			what, idle := keyTarget(fmt.Sprint("idle", i)), &topic{end: func() {}}
			w.topics[what], w.unused[what] = idle, idle
		}
		w.mu.Unlock()
		for i := range 20 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Microsecond)
			if _, err := w.Key(ctx, fmt.Sprint(i), other(record.Version{})); err != nil {
				t.Fatal(err)
			}
			cancel()
		}
		synctest.Wait()
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.topics) != maxTopics || w.topics[keyTarget("k")] == nil {
			t.Errorf("%d topics go on, want %d, and k among them", len(w.topics), maxTopics)
		}
		if reached := w.opt.Limits.Recent(); len(reached) != 1 || reached[0].Name != "watched_names" {
			t.Errorf("the limits that were reached are %v, want watched_names", reached)
		}
	})
}

// A topic that has ended leaves its successor alone.
func TestTopicEndsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFake(t).watcher(t)
		what := keyTarget("k")
		old := newTopic(w, what)
		time.Sleep(linger)
		next := w.join(what)
		defer w.leave(next)
		if !w.ended(old) || w.topics[what] != next {
			t.Error("the old topic has removed the new one")
		}
	})
}

// A key came and went before its topic read the list again. A client had seen it, and must hear
// that it is gone.
func TestListIsBackWhereItWas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w := f.watcher(t)
		f.put("a/1")
		go w.List(t.Context(), "a/", func(s Summary) bool { return s.Keys > 2 })
		synctest.Wait()
		f.mu.Lock()
		f.records["a/2"] = record.Record{Key: "a/2", Version: record.Version{HLC: 9}}
		f.mu.Unlock()
		woken := make(chan struct{})
		go func() {
			defer close(woken)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, _ = w.List(ctx, "a/", func(s Summary) bool { return s.Keys != 2 })
		}()
		synctest.Wait()
		f.mu.Lock()
		delete(f.records, "a/2")
		f.mu.Unlock()
		f.tell(func(watched) bool { return true }, nil)
		began := time.Now()
		<-woken
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the client woke after %v", took)
		}
	})
}

// A node that leaves hands over what it holds. Until then a list may need it, so it gets a watch.
func TestLeavingNodesAreWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		var nodes []placement.Node
		snap := &placement.Snapshot{}
		for _, id := range []string{"a", "b", "c", "d"} {
			snap.Members = append(snap.Members, placement.Member{Addr: id + ":1",
				Member: hashring.Member{ID: id, Weight: 1}})
			if id != "a" {
				nodes = append(nodes, placement.Node{ID: id, Weight: 1})
			}
		}
		doc, err := placement.Next(f.view.Document(), nodes, "test")
		if err != nil {
			t.Fatal(err)
		}
		if f.view, err = placement.NewView(doc, snap); err != nil {
			t.Fatal(err)
		}
		go f.watcher(t).List(t.Context(), "a/", func(s Summary) bool { return s.Keys > 0 })
		synctest.Wait()
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.watches) != 4 {
			t.Errorf("%d nodes are watched, want all 4", len(f.watches))
		}
	})
}

// A node that fails its check gets no watch while the others can be read from. If they are too few,
// clients must hear of changes all the same. Dead nodes that have left the placement don't count.
func TestFailingNodesAreWatchedIfTheyAreNeeded(t *testing.T) {
	for failing, want := range map[string]int{"": 3, "c": 2, "b c": 3, "a b c": 3} {
		for _, prefix := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t)
				snap := &placement.Snapshot{Members: f.view.Members()}
				for i, m := range snap.Members {
					snap.Members[i].Failing = strings.Contains(failing, m.ID)
				}
				for _, id := range []string{"x", "y"} {
					snap.Members = append(snap.Members, placement.Member{Addr: id + ":1", Failing: true,
						Silent: true, Member: hashring.Member{ID: id, Weight: 1}})
				}
				var err error
				if f.view, err = placement.NewView(f.view.Document(), snap); err != nil {
					t.Fatal(err)
				}
				w := f.watcher(t)
				if prefix {
					go w.List(t.Context(), "a/", func(s Summary) bool { return s.Keys > 0 })
				} else {
					go w.Key(t.Context(), "a/1", func(r record.Record) bool { return r.Exists() })
				}
				synctest.Wait()
				f.mu.Lock()
				got := len(f.watches)
				f.mu.Unlock()
				if got != want {
					t.Errorf("failing: %q, prefix: %t: %d nodes are watched, want %d", failing, prefix,
						got, want)
				}
				f.put("a/1") // which ends the wait
				synctest.Wait()
			})
		}
	}
}

// This gateway has lost Consul, and doesn't know who stores the key by now. Reads find out, but no
// node of theirs has a watch.
func TestNodesThatCannotBeWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		w, old := f.watcher(t), f.put("k")
		w.opt.View = func() *placement.View { return nil }
		woken := make(chan struct{})
		go func() {
			defer close(woken)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			_, _ = w.Key(ctx, "k", other(old))
		}()
		time.Sleep(time.Minute)
		f.put("k")
		began := time.Now()
		<-woken
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the client woke after %v, want 5 s at most", took)
		}
	})
}
