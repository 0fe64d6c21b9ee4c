package watch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/clustertest"
)

// A fixture is a gateway on real nodes. It counts what its Watcher asks of them.
type fixture struct {
	*clustertest.Store
	w              *Watcher
	reads, watches atomic.Int64
	clients        sync.WaitGroup // those that the test doesn't wait for
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{Store: clustertest.NewStore(t)}
	f.Before(func(clustertest.Op, string) error { f.reads.Add(1); return nil })
	f.w = New(Options{Store: f.Store, Peers: countingPeers{f.Cluster, &f.watches}, View: f.Cluster.View,
		Limits: limits.New(nil)})
	t.Cleanup(func() { f.clients.Wait(); f.w.Close() })
	return f
}

// countingPeers counts the requests that it carries.
type countingPeers struct {
	*clustertest.Cluster
	sent *atomic.Int64
}

func (p countingPeers) Send(node, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply) {
	p.sent.Add(1)
	p.Cluster.Send(node, addr, req, deadline, to)
}

// put changes a key, and returns its version.
func (f *fixture) put(key string) record.Version {
	f.Fill(key)
	return f.Held(key).Version
}

// waitInBackground starts a client that waits for a change of a key, until the test ends.
func (f *fixture) waitInBackground(t *testing.T, key string) {
	known := f.Held(key).Version
	f.clients.Go(func() { _, _ = f.w.Key(t.Context(), key, other(known)) })
	synctest.Wait()
}

// listInBackground starts a client that waits until a folder has more than so many keys.
func (f *fixture) listInBackground(t *testing.T, prefix string, keys int) {
	f.clients.Go(func() { _, _ = f.w.List(t.Context(), prefix, func(s Summary) bool { return s.Keys > keys }) })
	synctest.Wait()
}

func other(than record.Version) func(record.Record) bool {
	return func(r record.Record) bool { return r.Version != than }
}

// A gateway may learn only during a wait that it follows a cluster which was founded by mistake.
func TestAWaitEndsWithAnAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, contested := newFixture(t), errors.New("contested")
		var refusing atomic.Bool
		f.w.opt.Admit = func(context.Context) error {
			if refusing.Load() {
				return contested
			}
			return nil
		}
		known, errs := f.put("k"), make(chan error)
		go func() { _, err := f.w.Key(t.Context(), "k", other(known)); errs <- err }()
		go func() {
			_, err := f.w.List(t.Context(), "", func(s Summary) bool { return s.Keys > 1 })
			errs <- err
		}()
		synctest.Wait()
		refusing.Store(true)
		f.Fill("k", "l")
		for range 2 {
			if err := <-errs; !errors.Is(err, contested) {
				t.Errorf("the wait ends with %v, want the refusal", err)
			}
		}
	})
}

func TestManyClientsShareARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		w, old := f.w, f.put("k")
		var clients sync.WaitGroup
		got := make([]record.Record, 1000)
		for i := range got {
			clients.Go(func() {
				var err error
				if got[i], err = w.Key(t.Context(), "k", other(old)); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(9 * time.Minute) // nodes end a watch after ten
		synctest.Wait()
		before, began := f.reads.Load(), time.Now()
		next := f.put("k")
		clients.Wait()
		if i := slices.IndexFunc(got, other(next)); i >= 0 {
			t.Errorf("Key = %v, want %v", got[i].Version, next)
		}
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the change woke them after %v, want 100 ms", took)
		}
		time.Sleep(time.Second)
		if got := f.reads.Load() - before; before > 1 || got > 2 {
			t.Errorf("%d reads before the change and %d after it, want 1 and 2 at most", before,
				got)
		}
	})
}

func TestListWakesForEachKeyWithThePrefix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		w := f.w
		var seen Summary
		for i := range 3 {
			go func() { time.Sleep(time.Second); f.put("other"); f.put(fmt.Sprint("a/", i)) }()
			changed := time.Now().Add(time.Second)
			got, err := w.List(t.Context(), "a/", func(s Summary) bool { return s != seen })
			if err != nil || got.Keys != i+1 {
				t.Fatalf("List = %+v, %v, want %d keys", got, err, i+1)
			}
			if took := time.Since(changed); took > 100*time.Millisecond { // fake time
				t.Errorf("the change woke the client after %v, want 100 ms", took)
			}
			seen = got
		}
	})
}

// A client may know of a write before the topic does.
func TestNobodyGetsSomethingOlder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put("k")
		f.waitInBackground(t, "k")
		f.Cluster.HoldReports()
		known := f.put("k")
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		got, err := f.w.Key(ctx, "k", other(known))
		if err != nil || got.Version != known {
			t.Errorf("Key = %v, %v, want the version that the client knows", got.Version, err)
		}
	})
}

// A connection that ends may have lost a message. Its node isn't read from until it has a watch.
func TestLostConnectionIsAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		w, old := f.w, f.put("k")
		woken := make(chan struct{})
		go func() { defer close(woken); _, _ = w.Key(t.Context(), "k", other(old)) }()
		time.Sleep(time.Minute)
		f.Cluster.HoldReports()
		f.put("k")
		f.Cluster.Disconnect("b")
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
		f := newFixture(t)
		f.Before(func(clustertest.Op, string) error {
			f.reads.Add(1)
			time.Sleep(2 * time.Second) // fake time
			return errors.New("too few nodes answer")
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := f.w.Key(ctx, "k", other(record.Version{})); err == nil {
			t.Error("a key that can't be read was read")
		}
		if got := f.reads.Load(); got > 26 {
			t.Errorf("%d reads of 2 s in a minute, want 2 s after every other one", got)
		}
	})
}

func TestTopicsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		w := f.w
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
		f := newFixture(t)
		f.put("k")
		f.waitInBackground(t, "k")
		f.Cluster.HoldReports()
		known := f.put("k")
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Millisecond, cancel)
		got, err := f.w.Key(ctx, "k", other(known))
		if err != nil || got.Version != known {
			t.Errorf("Key = %v, %v, want the version that the client knows", got.Version, err)
		}
	})
}

// Clients that wait for a moment, each for another key, must not fill the memory.
func TestTopicsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		w := f.w
		f.waitInBackground(t, "k")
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

func TestOnlyTopicsWithoutClientsAreTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		w := f.w
		f.waitInBackground(t, "k")
		for i := range 20 {
			w.leave(w.join(keyTarget(fmt.Sprint(i))))
		}
		w.clients.TrimUnusedWatches(3)
		w.mu.Lock()
		defer w.mu.Unlock()
		if counted := w.clients.Watched.Load(); len(w.topics) != 4 || w.topics[keyTarget("k")] == nil || counted != 1 {
			t.Errorf("%d topics go on and %d count, want k and 3 others, of which only k counts", len(w.topics), counted)
		}
	})
}

// A topic that has ended leaves its successor alone.
func TestTopicEndsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t).w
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
		f := newFixture(t)
		w := f.w
		f.put("a/1")
		f.listInBackground(t, "a/", 2)
		release := f.Cluster.HoldReports()
		f.put("a/2")
		woken := make(chan struct{})
		go func() {
			defer close(woken)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, _ = w.List(ctx, "a/", func(s Summary) bool { return s.Keys != 2 })
		}()
		synctest.Wait()
		f.Remove("a/2")
		release()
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
		f := newFixture(t)
		view := f.Cluster.View()
		doc, err := placement.Next(view.Document(),
			[]placement.Node{{ID: "b", Weight: 1}, {ID: "c", Weight: 1}, {ID: "d", Weight: 1}}, "test")
		if err != nil {
			t.Fatal(err)
		}
		f.Cluster.SetView(doc, append(slices.Clone(view.Members()), clustertest.Member("d")))
		if f.listInBackground(t, "a/", 0); f.watches.Load() != 4 {
			t.Errorf("%d nodes are watched, want all 4", f.watches.Load())
		}
	})
}

// A node that fails its check gets no watch while the others can be read from. If they are too few,
// clients must hear of changes all the same. Dead nodes that have left the placement don't count.
func TestFailingNodesAreWatchedIfTheyAreNeeded(t *testing.T) {
	for failing, want := range map[string]int64{"": 3, "c": 2, "b c": 3, "a b c": 3} {
		for _, prefix := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				var members []placement.Member
				for _, id := range []string{"a", "b", "c", "x", "y"} {
					m := clustertest.Member(id)
					m.Silent = id >= "x"
					m.Failing = m.Silent || strings.Contains(failing, id)
					members = append(members, m)
				}
				if f.Cluster.SetView(f.Cluster.View().Document(), members); prefix {
					f.listInBackground(t, "a/", 0)
				} else {
					f.waitInBackground(t, "a/1")
				}
				if got := f.watches.Load(); got != want {
					t.Errorf("failing: %q, prefix: %t: %d nodes are watched, want %d", failing, prefix,
						got, want)
				}
				f.put("a/1")
				f.clients.Wait()
			})
		}
	}
}

// This gateway has lost Consul, and doesn't know who stores the key by now. Reads find out, but no
// node of theirs has a watch.
func TestNodesThatCannotBeWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		w, old := f.w, f.put("k")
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

func TestManyClientsWaitLessForTheNextRead(t *testing.T) {
	for _, clients := range []int{1, 10} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			var took time.Duration
			for range 3 {
				var waiting sync.WaitGroup
				old := f.Held("k").Version
				for range clients {
					waiting.Go(func() {
						if _, err := f.w.Key(t.Context(), "k", other(old)); err != nil {
							t.Error(err)
						}
					})
				}
				synctest.Wait()
				began := time.Now()
				f.put("k")
				waiting.Wait()
				took = time.Since(began)
			}
			if want := readEvery / time.Duration(clients); took != want { // fake time
				t.Errorf("%d clients hear of the next change after %v, want %v", clients, took, want)
			}
		})
	}
}

func TestOneReadCoversAllReportsThatHaveArrived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		topic := newTopic(newFixture(t).w, keyTarget("k"))
		topic.arm()
		for _, node := range []string{"a", "b", "c", "d", "e"} {
			topic.replies <- wire.Reply{Node: node}
		}
		topic.awaitReplicas(t.Context(), straggle)
		if left := len(topic.replies); left > 0 {
			t.Errorf("%d reports are left, and would cause another read", left)
		}
	})
}

func TestAReadWaitsBrieflyForTheLastReplica(t *testing.T) {
	for late, want := range map[time.Duration]time.Duration{straggle / 2: straggle / 2, time.Hour: straggle} {
		synctest.Test(t, func(t *testing.T) {
			topic := newTopic(newFixture(t).w, keyTarget("k"))
			topic.arm()
			report := func(node string) { topic.replies <- wire.Reply{Node: node} }
			report("a")
			report("b")
			defer time.AfterFunc(late, func() { report("c") }).Stop()
			began := time.Now()
			if topic.awaitReplicas(t.Context(), straggle); time.Since(began) != want { // fake time
				t.Errorf("with a report after %v, the read waits %v, want %v", late, time.Since(began), want)
			}
		})
	}
}
