package controller

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
)

// A farewell is node d on its way out of a placement with a, b and c.
type farewell struct {
	*Controller
	t      *testing.T
	stored []bool // what it had to remember, in turn

	mu        sync.Mutex     // guards the rest while Run is under way
	unsettled map[string]int // by id; nodes that aren't in it don't answer
	behind    map[string]bool
	copies    map[string]bool // old values
}

func newFarewell(t *testing.T, key *fakeKey, leaving bool) *farewell {
	t.Helper()
	f := &farewell{t: t, behind: map[string]bool{}}
	w := newWorld(t)
	w.key = key
	if key.last() == nil {
		value, err := doc(t, "a b c d").Encode()
		if err != nil {
			t.Fatal(err)
		}
		if written, err := key.CompareAndSet(t.Context(), value, 0); err != nil || !written {
			t.Fatalf("the first placement is written: %v, %v", written, err)
		}
	}
	w.pass("a b c d")
	f.Controller = New(Options{
		ID: "d", Disk: "1", Replicas: 3, Key: key, Members: &w.Latest, Log: discard,
		Own: key.last, Remembered: w.remembered,
		Leaving: leaving, Remember: func(left bool) error {
			f.stored = append(f.stored, left)
			return nil
		},
		Progress: func(_ context.Context, m placement.Member) (placement.Progress, error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			n, ok := f.unsettled[m.ID]
			if !ok {
				return placement.Progress{}, errors.New("no answer")
			}
			p := placement.Progress{Generation: key.last().Generation, Unsettled: n,
				CopiesPast: f.copies[m.ID]}
			if f.behind[m.ID] {
				p.Generation--
			}
			return p, nil
		},
	})
	return f
}

// settle says how many slots each node has to catch up with: "a b-5" are none and five.
func (f *farewell) settle(words string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsettled = map[string]int{}
	for id, p := range reached(0, words) {
		f.unsettled[id] = p.Unsettled
	}
}

// step does the next thing, and fails unless the node is that far then.
func (f *farewell) step(state string, waiting ...string) {
	f.t.Helper()
	f.leaveStep(f.t.Context())
	f.want(state, waiting...)
}

func (f *farewell) want(state string, waiting ...string) {
	f.t.Helper()
	at := f.Leaving()
	if at == nil || at.State != state || fmt.Sprint(at.Waiting) != fmt.Sprint(waiting) {
		f.t.Fatalf("leaving is %+v, want %s, waiting for %v", at, state, waiting)
	}
}

func (f *farewell) wantDetail(part string) {
	f.t.Helper()
	if got := f.Leaving().Detail; !strings.Contains(got, part) {
		f.t.Errorf("detail is %q, want %q", got, part)
	}
}

func TestANodeLeavesWhenAllOthersHoldEverything(t *testing.T) {
	key := &fakeKey{}
	f := newFarewell(t, key, false)
	f.leaveStep(t.Context())
	if f.Leaving() != nil {
		t.Fatalf("leaving is %+v before anybody asked, want nil", f.Leaving())
	}
	f.settle("a b c-5 d")
	for range 2 { // asked once more, nothing changes
		if at, err := f.Leave(t.Context()); err != nil || at.State != "asked" {
			t.Fatalf("Leave = %+v, %v, want that it was asked", at, err)
		}
	}
	f.step("asked")
	f.wantDetail("catch up with generation 0 first: c")
	f.settle("a b c d")
	f.step("asked")
	f.settle("a-5 b-5 c-5 d")
	f.step("handing over", "a", "b", "c")
	f.settle("a b d") // c doesn't answer
	f.step("handing over", "c")
	f.settle("a b c d")
	f.behind["c"] = true // it has caught up with the generation before
	f.step("handing over", "c")
	if want := []bool{false}; !slices.Equal(f.stored, want) {
		t.Errorf("it has remembered %v, want %v", f.stored, want)
	}

	// A restart goes on with it.
	f = newFarewell(t, key, true)
	f.settle("a-5 b-5 c-5")
	f.step("handing over", "a", "b", "c")
	f.settle("a b c")
	f.step("left")
	f.step("left") // and nothing more
	if want := []bool{true}; !slices.Equal(f.stored, want) {
		t.Errorf("it has remembered %v since its restart, want %v", f.stored, want)
	}
}

func TestLeavingTakesItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFarewell(t, &fakeKey{}, false)
		f.settle("a b c d")
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- f.Run(ctx) }()
		time.Sleep(time.Hour)
		synctest.Wait()
		if f.Leaving() != nil {
			t.Fatal("a node leaves that nobody asked to")
		}
		if _, err := f.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.settle("a-5 b-5 c-5 d") // from before, in the same generation: that holds nobody up
		time.Sleep(3*leaveEvery + time.Millisecond)
		synctest.Wait()
		f.want("handing over", "a", "b", "c")
		f.settle("a b c d")
		<-f.Left()
		f.want("left")
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run = %v, want nil", err)
		}
	})
}

// Backfills keep this node in the placement for a limited time, and running until they end. Its own doesn't matter.
func TestLeavingWaitsForThePast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFarewell(t, &fakeKey{}, true)
		f.settle("a b c d")
		f.copies = map[string]bool{"b": true, "d": true}
		f.step("asked")
		f.wantDetail("backfill history first: b")
		f.settle("a c d") // b restarts
		f.step("asked")
		f.wantDetail("backfill history first: b")
		f.settle("a b c d")
		time.Sleep(backfillWait - time.Second)
		f.step("asked")
		time.Sleep(time.Second)
		f.step("asked")
		f.step("handing over", "b")
		f.wantDetail("backfill history from this one")
		f.copies = nil
		f.step("left")

		f = newFarewell(t, &fakeKey{}, true)
		f.settle("a b c d")
		f.copies = map[string]bool{"d": true}
		f.step("asked")
		f.step("left")
	})
}

// A node that can't remember that it has left goes on serving: it would start again after that.
func TestANodeThatCannotRememberHasNotLeft(t *testing.T) {
	f := newFarewell(t, &fakeKey{}, true)
	f.settle("a b c d")
	remember := f.o.Remember
	f.o.Remember = func(bool) error { return errors.New("no space left") }
	f.step("asked")
	f.step("handing over")
	f.step("handing over")
	f.wantDetail("no space left")
	f.o.Remember = remember
	f.step("left")
}

// TestAskedByManyAtOnce: what keeps it in the data directory must not be called by two at the same
// time.
func TestAskedByManyAtOnce(t *testing.T) {
	f := newFarewell(t, &fakeKey{}, false)
	var remembered atomic.Int64
	f.o.Remember = func(bool) error {
		remembered.Add(1)
		for range 1000 {
			runtime.Gosched() // the others come in meanwhile
		}
		return nil
	}
	var asking sync.WaitGroup
	for range 8 {
		asking.Go(func() {
			if _, err := f.Leave(t.Context()); err != nil {
				t.Errorf("Leave = %v, want nil", err)
			}
		})
	}
	asking.Wait()
	if n := remembered.Load(); n != 1 {
		t.Errorf("asked by eight at once, it was remembered %d times, want once", n)
	}
}

// TestANodeThatMayNotLeaveStays, and remembers nothing.
func TestANodeThatMayNotLeaveStays(t *testing.T) {
	f := newFarewell(t, &fakeKey{}, false)
	f.o.Disk = "2"
	at, err := f.Leave(t.Context())
	if refusal(err) == nil || at != nil || f.Leaving() != nil || len(f.stored) > 0 {
		t.Errorf("Leave = %+v, %v, want a refusal, and nothing begun", at, err)
	}
}
