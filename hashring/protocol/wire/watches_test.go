package wire

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits/limitstest"
	"ringkv/integration/harness/tier"
)

// board is a memory that tells of every write.
type board struct {
	*memory
	mu      sync.Mutex // guards watches
	watches map[*Request]func()
}

func newBoard() *board { return &board{memory: newMemory(), watches: map[*Request]func(){}} }

func (b *board) Watch(req *Request, tell func()) (forget func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.watches[req] = tell
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.watches, req)
	}
}

func (b *board) open() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.watches)
}

func (b *board) changed() {
	b.mu.Lock()
	told := b.watches
	b.watches = map[*Request]func(){}
	b.mu.Unlock()
	for _, tell := range told {
		tell()
	}
}

func watchOf(key string) *Request { return &Request{Op: OpWatch, Key: key} }

// A watch is answered minutes later, and doesn't make its node look silent meanwhile.
func TestWatchWaitsForAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, b := newNetwork(), newBoard()
		w.startNode(t, "n1", "a:1", ServerOptions{Watcher: b}, b)
		p := w.startPool(t, PoolOptions{})
		told := make(chan Reply, 2)
		p.Send("n1", "a:1", watchOf("k"), time.Now().Add(time.Second), told)
		got := ask(t, p, "n1", "a:1", readOf("k"), time.Second)
		if got.Err != nil || b.open() != 1 {
			t.Fatalf("the read behind the watch got %v, with %d watches noted", got.Err, b.open())
		}
		time.Sleep(watchTime - 2*time.Second)
		select {
		case got := <-told:
			t.Fatalf("told without a change: %+v", got)
		default:
		}
		if p.Silent("n1") {
			t.Error("a node with an open watch counts as silent")
		}
		b.changed()
		if got := receive(t, told); got.Err != nil || got.Response.Status != OK {
			t.Errorf("told %+v, want OK", got)
		}
		if got := w.dialled(); got != 1 {
			t.Errorf("dialled %d times, want once", got)
		}
	})
}

// Whoever waits hears of a node that has died without a word, and reads again.
func TestWatchEndsWithADeadConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, b := newNetwork(), newBoard()
		w.startNode(t, "n1", "a:1", ServerOptions{Watcher: b}, b)
		p := w.startPool(t, PoolOptions{})
		told := make(chan Reply, 1)
		p.Send("n1", "a:1", watchOf("k"), time.Now().Add(time.Second), told)
		time.Sleep(time.Minute)
		w.setLost(true)
		began := time.Now()
		got := receive(t, told)
		if took := time.Since(began); !errors.Is(got.Err, ErrNoAnswer) || took > 4*time.Second {
			t.Errorf("told %v after %v, want ErrNoAnswer within 4 s", got.Err, took)
		}
	})
}

// A node forgets the watches of an asker that has gone.
func TestWatchesEndWithTheirConnection(t *testing.T) {
	b := newBoard()
	n := startNode(t, "127.0.0.1:0", ServerOptions{Watcher: b}, b)
	p := startPool(t, PoolOptions{})
	told := make(chan Reply, 3)
	for _, key := range []string{"a", "b", "c"} {
		p.Send("n1", n.addr, watchOf(key), time.Now().Add(patience), told)
	}
	eventually(t, "three watches are noted", func() bool { return b.open() == 3 })
	p.Close()
	for range 3 {
		if got := receive(t, told); got.Err == nil {
			t.Errorf("told %+v, want an error", got)
		}
	}
	eventually(t, "the node has forgotten them", func() bool { return b.open() == 0 })
}

// Nobody tells a node that a client has lost interest.
func TestWatchIsAnsweredInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, b := newNetwork(), newBoard()
		w.startNode(t, "n1", "a:1", ServerOptions{Watcher: b}, b)
		p := w.startPool(t, PoolOptions{})
		told := make(chan Reply, 1)
		p.Send("n1", "a:1", watchOf("k"), time.Now().Add(time.Second), told)
		time.Sleep(watchTime + time.Second)
		synctest.Wait()
		if len(told) != 1 || b.open() != 0 {
			t.Errorf("after %v, %d answers and %d watches, want one and none", watchTime, len(told),
				b.open())
		}
	})
}

func TestWatchWithoutAWatcherIsRefused(t *testing.T) {
	n := startNode(t, "127.0.0.1:0", ServerOptions{}, newMemory())
	p := startPool(t, PoolOptions{})
	if got := ask(t, p, "n1", n.addr, watchOf("k"), patience); got.Response.Status != Overloaded {
		t.Errorf("told %+v, want a refusal", got)
	}
}

// Watches whose clients have gone stay for minutes. However many there are, they must not keep
// requests from the node, nor new watches.
func TestOldWatchesMakeRoom(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		w, b := newNetwork(), newBoard()
		w.startNode(t, "n1", "a:1", ServerOptions{Watcher: b, Limits: limitstest.Expect(t, "watches")}, b)
		p := w.startPool(t, PoolOptions{})
		told := make(chan Reply, maxWatches+10)
		for i := range maxWatches + 10 {
			p.Send("n1", "a:1", watchOf("k"), time.Now().Add(time.Second), told)
			if i%1000 == 0 {
				synctest.Wait()
			}
		}
		synctest.Wait()
		if got := ask(t, p, "n1", "a:1", readOf("k"), time.Second); got.Err != nil {
			t.Errorf("a read got %v", got.Err)
		}
		if b.open() != maxWatches || len(told) != 10 {
			t.Errorf("%d watches are open and %d answered, want %d and 10", b.open(), len(told),
				maxWatches)
		}
		for range len(told) {
			if got := <-told; got.Err != nil || got.Response.Status != OK {
				t.Fatalf("told %+v, want OK", got)
			}
		}
	})
}

func TestAForgottenWatchGetsNoReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, b := newNetwork(), newBoard()
		w.startNode(t, "n1", "a:1", ServerOptions{Watcher: b}, b)
		p := w.startPool(t, PoolOptions{})
		kept, forgotten := make(chan Reply, 1), make(chan Reply, 1)
		p.Send("n1", "a:1", watchOf("k"), time.Now().Add(time.Second), kept)
		p.Send("n1", "a:1", watchOf("k"), time.Now().Add(time.Second), forgotten)
		time.Sleep(time.Second)
		p.ForgetWatches(map[chan<- Reply]bool{forgotten: true})
		b.changed()
		time.Sleep(time.Second)
		if got := receive(t, kept); got.Err != nil || len(forgotten) != 0 {
			t.Errorf("the kept watch gets %+v, and the forgotten one %d replies", got, len(forgotten))
		}
	})
}
