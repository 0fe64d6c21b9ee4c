package controller

import (
	"context"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"ringkv/hashring/placement"
	"ringkv/integration/harness/tier"
)

func TestControllerBeginsOnceTheFirstNodesAreThere(t *testing.T) {
	inBubble(t, func(w *world) {
		k, stop := w.run()
		defer stop()
		w.wantStill(10*time.Second, "nothing")
		w.pass("a")
		time.Sleep(time.Second)
		w.pass("a b c")
		w.wantStill(joinDelay-50*time.Millisecond, "nothing")
		w.want(askEvery+time.Second, "0: a b c")
		if got := k.Status(); !got.Active || got.Waiting != "" {
			t.Errorf("Status = %+v, want it active and nothing to wait for", got)
		}
		w.wantStill(time.Hour, "0: a b c")
	})
}

func TestControllerFollowsJoins(t *testing.T) {
	tier.CI(t)
	inBubble(t, func(w *world) {
		_, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		w.pass("a b c d")
		time.Sleep(time.Second)
		w.pass("a b c d e")
		w.want(5*time.Second, "1: a b c d e") // those that come together go in together
		w.pass("a b/2 c d*2 e@z")
		w.want(5*time.Second, "2: a b/2 c d*2 e@z")
		w.pass("a c")
		w.wantStill(time.Hour, "2: a b/2 c d*2 e@z")
		w.wantChain()
	})
}

// TestControllerAtRestIsCheap counts what the holder of the lock does while nothing changes.
func TestControllerAtRestIsCheap(t *testing.T) {
	inBubble(t, func(w *world) {
		_, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		gets, asked := w.counts()
		time.Sleep(10 * time.Minute)
		moreGets, moreAsked := w.counts()
		if got := moreGets - gets; got > 1210 {
			t.Errorf("the key was read %d times in ten minutes, want two a second", got)
		}
		if got := moreAsked - asked; got < 27 || got > 33 {
			t.Errorf("three nodes were asked %d times in ten minutes, want each once a minute", got)
		}
	})
}

// TestControllersAtOnceAreHarmless runs three controllers that all believe it is their turn, and
// whose writes come late.
func TestControllersAtOnceAreHarmless(t *testing.T) {
	tier.CI(t)
	for seed := range uint64(10) {
		inBubble(t, func(w *world) {
			w.key.delay = within(3*time.Second, seed)
			var controllers []*Controller
			for range 3 {
				k, stop := w.run()
				defer stop()
				controllers = append(controllers, k)
			}
			for n := 3; n < 30; n += 3 {
				w.pass(nodeNames(n))
				time.Sleep(time.Duration(500+300*n) * time.Millisecond)
			}
			time.Sleep(time.Minute)
			if got, want := line(w.key.last()), nodeNames(27); !strings.HasSuffix(got, ": "+want) {
				t.Errorf("seed %d: the placement is %s, want all of %s", seed, got, want)
			}
			w.wantChain()
			var outdated float64
			for _, k := range controllers {
				outdated += testutil.ToFloat64(k.proposals.WithLabelValues("outdated"))
			}
			if outdated == 0 {
				t.Errorf("seed %d: no controller was too late: the test has shown nothing", seed)
			}
		})
	}
}

// TestALateWriteIsRefused: a controller is stopped for a while between its decision and its write.
func TestALateWriteIsRefused(t *testing.T) {
	inBubble(t, func(w *world) {
		w.pass("a b c")
		w.key.delay = func() time.Duration { return 4 * time.Second }
		_, stop := w.run()
		defer stop()
		time.Sleep(3 * time.Second) // it has decided
		meanwhile := doc(t, "a b c d")
		value, err := meanwhile.Encode()
		if err != nil {
			t.Fatal(err)
		}
		w.key.set(value)
		time.Sleep(2 * time.Second)
		if got := w.key.last(); got != nil {
			t.Errorf("%s was written over generation 0 of another controller", line(got))
		}
	})
}

func TestControllerWritesALostPlacementAgain(t *testing.T) {
	inBubble(t, func(w *world) {
		k, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		first := w.key.last()
		w.mu.Lock()
		w.follow, w.silent["b"], w.silent["c"] = false, true, true
		w.docs["a"], w.docs["b"], w.docs["c"] = first, first, first
		w.mu.Unlock()
		w.key.set(nil)
		w.wantStill(time.Minute, "0: a b c")
		if got := k.Status().Waiting; !strings.Contains(got, "waiting for some of b, c") {
			t.Errorf("Status().Waiting = %q, want the nodes it waits for", got)
		}
		w.mu.Lock()
		w.silent = map[string]bool{}
		w.mu.Unlock()
		w.want(askEvery+time.Second, "1: a b c")
		w.wantChain()
	})
}

// TestAPlacementThatConsulLostIsSoonThereAgain: nothing moves with it, so it needn't wait as
// changes do.
func TestAPlacementThatConsulLostIsSoonThereAgain(t *testing.T) {
	inBubble(t, func(w *world) {
		_, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		w.key.fail(errAway)
		time.Sleep(10 * time.Second)
		w.key.set(nil)
		w.key.fail(nil)
		w.wantStill(restoreDelay-time.Second, "0: a b c")
		w.want(askEvery+2*time.Second, "1: a b c")
		w.pass("a b c d")
		w.wantStill(outageQuiet-restoreDelay-5*time.Second, "1: a b c") // this moves something
		w.want(10*time.Second, "2: a b c d")
		w.wantChain()
	})
}

// TestControllerWritesAboveWhatWasPromised: a generation was lost that slots of a node have
// promised. Nothing else is to be done, so it's found at the next audit.
func TestControllerWritesAboveWhatWasPromised(t *testing.T) {
	inBubble(t, func(w *world) {
		m := &mover{w: w}
		_, stop := w.run(func(o *Options) { o.Progress = m.progress })
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		m.promised.Store(2)
		w.want(auditEvery+5*time.Second, "3: a b c")
		w.wantStill(10*time.Minute, "3: a b c")
		m.promised.Store(4)
		w.key.set(nil)
		w.want(5*time.Second, "5: a b c")
		w.pass("a b c d")
		w.want(5*time.Second, "6: a b c d")
	})
}

// TestControllerDoesNotBeginAnew where one node that remembers is slow to answer.
func TestControllerDoesNotBeginAnew(t *testing.T) {
	inBubble(t, func(w *world) {
		w.follow, w.silent["c"] = false, true
		w.docs["c"] = doc(t, "a b c", "a b c")
		_, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.wantStill(time.Minute, "nothing")
		w.mu.Lock()
		w.silent = map[string]bool{}
		w.mu.Unlock()
		w.want(askEvery+time.Second, "2: a b c")
	})
}

func TestControllerIsQuietAfterAnOutage(t *testing.T) {
	inBubble(t, func(w *world) {
		k, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		w.key.fail(errAway)
		time.Sleep(10 * time.Second)
		if got := k.Status().Waiting; !strings.Contains(got, errAway.Error()) {
			t.Errorf("Status().Waiting = %q, want %v", got, errAway)
		}
		w.pass("a b c d")
		w.key.fail(nil)
		w.wantStill(outageQuiet-time.Second, "0: a b c")
		w.want(5*time.Second, "1: a b c d")
	})
}

// TestAnOutageSeenElsewhereCounts: the program's watch of Consul has failed, the controller's own
// calls haven't.
func TestAnOutageSeenElsewhereCounts(t *testing.T) {
	inBubble(t, func(w *world) {
		w.outages = time.Now()
		w.pass("a b c")
		_, stop := w.run()
		defer stop()
		w.wantStill(outageQuiet-time.Second, "nothing")
		w.want(5*time.Second, "0: a b c")
	})
}

// TestConsulThatIsNotUpYetIsNoOutage: nodes start before Consul does.
func TestConsulThatIsNotUpYetIsNoOutage(t *testing.T) {
	inBubble(t, func(w *world) {
		w.key.fail(errAway)
		_, stop := w.run()
		defer stop()
		w.pass("a b c")
		time.Sleep(10 * time.Second)
		w.key.fail(nil)
		w.want(joinDelay+2*time.Second, "0: a b c")
	})
}

// TestControllerLeavesJunkAlone: whoever edits the key by hand has to mend it.
func TestControllerLeavesJunkAlone(t *testing.T) {
	inBubble(t, func(w *world) {
		w.key.set([]byte(`{"generation":4`))
		w.pass("a b c")
		k, stop := w.run()
		defer stop()
		w.wantStill(time.Minute, "nothing")
		for _, part := range []string{placement.ErrMalformed.Error(), "put back what it held"} {
			if got := k.Status().Waiting; !strings.Contains(got, part) {
				t.Errorf("Status().Waiting = %q, want %q in it", got, part)
			}
		}
	})
}

// A later version may have written what this one would drop.
func TestControllerLeavesALaterFormatAlone(t *testing.T) {
	inBubble(t, func(w *world) {
		later := `{"format":3,"generation":4,"slots":4096,"replicas":3,"nodes":[{"id":"a","weight":1}]}`
		w.key.set([]byte(later))
		w.pass("a b c")
		k, stop := w.run()
		defer stop()
		time.Sleep(time.Minute)
		if value, _, err := w.key.Get(t.Context()); err != nil || string(value) != later {
			t.Errorf("the placement is now %s (%v), want it as it was", value, err)
		}
		if got := k.Status().Waiting; !strings.Contains(got, "start that version here") {
			t.Errorf("Status().Waiting = %q, want what to do", got)
		}
	})
}

// TestSilentNodesHoldUpNobody: d joins, though most of the new nodes don't answer.
func TestSilentNodesHoldUpNobody(t *testing.T) {
	inBubble(t, func(w *world) {
		_, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		w.mu.Lock()
		for id := range strings.FieldsSeq(nodeNames(64)) {
			w.silent[id] = true
		}
		w.mu.Unlock()
		w.pass("a b c d " + nodeNames(64))
		w.want(joinDelay+64/16*time.Second+2*time.Second, "1: a b c d")
	})
}

// TestNodesTakeTurns: it is one node's turn at a time, and each node's in its time.
func TestNodesTakeTurns(t *testing.T) {
	snap := &placement.Snapshot{}
	self := func(id, disk string) *Controller {
		return &Controller{o: Options{ID: id, Disk: disk}}
	}
	all := []*Controller{self("c", "1"), self("e", "1")} // these don't pass
	for _, c := range candidates(t, "a b c/2 d") {
		snap.Members = append(snap.Members, c.Member)
		all = append(all, self(c.ID, c.Disk))
	}
	turns := map[string]int{}
	for second := range 4 * 60 {
		active := 0
		for _, c := range all {
			if c.myTurn(snap, noon.Add(time.Duration(second)*time.Second)) {
				turns[c.o.ID+"/"+c.o.Disk]++
				active++
			}
		}
		if active != 1 {
			t.Fatalf("second %d: it is the turn of %d nodes, want one", second, active)
		}
	}
	want := map[string]int{"a/1": 60, "b/1": 60, "c/2": 60, "d/1": 60}
	if !maps.Equal(turns, want) {
		t.Errorf("seconds of each node: %v, want %v", turns, want)
	}
	if self("a", "1").myTurn(&placement.Snapshot{}, noon) {
		t.Error("it is a node's turn while none passes")
	}
}

// TestANodeThatCanNotHoldsUpNobodyForLong: one has the wrong flag, or reaches no other node.
func TestANodeThatCanNotHoldsUpNobodyForLong(t *testing.T) {
	for name, handicap := range map[string]func(*Options){
		"other replicas": func(o *Options) { o.Replicas = 2 },
		"cut off": func(o *Options) {
			o.Remembered = func(context.Context, placement.Member) (*placement.Document, error) {
				return nil, errAway
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(w *world) {
				value, err := doc(t, "a b c").Encode()
				if err != nil {
					t.Fatal(err)
				}
				if _, err := w.key.CompareAndSet(t.Context(), value, 0); err != nil {
					t.Fatal(err)
				}
				self := func(id string) func(*Options) {
					return func(o *Options) { o.ID, o.Disk = id, "1" }
				}
				bad, stop := w.run(self("b"), handicap)
				defer stop()
				good, stop := w.run(self("c"))
				defer stop()
				w.pass("a b c")
				for !bad.Status().Active {
					time.Sleep(time.Second)
				}
				w.pass("a b c d")
				for !bad.Status().Active {
					time.Sleep(time.Second)
				}
				if good.Status().Active {
					t.Fatal("it is the turn of both: the test would show nothing")
				}
				w.want(2*turnLength, "1: a b c d")
			})
		})
	}
}

// TestWhoIsLeftOutIsTold, and nothing else happens.
func TestWhoIsLeftOutIsTold(t *testing.T) {
	inBubble(t, func(w *world) {
		k, stop := w.run()
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		w.pass("a b c d:2")
		w.wantStill(10*time.Minute, "0: a b c")
		if !strings.Contains(k.Status().Waiting, "node d is left out") {
			t.Errorf("%+v, want why d is left out", k.Status())
		}
	})
}
