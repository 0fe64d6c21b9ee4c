package clusterclock

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
)

const day = 24 * time.Hour

// A fleet is the clocks of the nodes a, b and c, and of the gateway g, in fake time.
type fleet struct {
	clocks map[string]*Clock
	skews  map[string]*atomic.Int64
	delay  time.Duration // of each answer
	down   sync.Map      // ids of nodes that can't be reached
	silent string        // id of a node that never answers
	far    []string      // ids of the programs whose answers to and from the others take farDelay longer
	asked  atomic.Int64
}

const farDelay = 150 * time.Millisecond

// fleetPeers are the Peers of one program.
type fleetPeers struct {
	*fleet
	from string
}

func (f fleetPeers) Send(node, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	f.asked.Add(1)
	delay := f.delay
	if slices.Contains(f.far, f.from) != slices.Contains(f.far, node) {
		delay += farDelay
	}
	if node == f.silent {
		return
	}
	if _, down := f.down.Load(node); down {
		to <- wire.Reply{Node: node, Err: wire.ErrNotSent}
	} else {
		f.clocks[node].Handler(nil).Handle(req, func(resp wire.Response) {
			time.AfterFunc(delay, func() { to <- wire.Reply{Node: node, Response: resp} })
		})
	}
}

func (f *fleet) run(t *testing.T, skews map[string]time.Duration, test func(t *testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		snap := new(placement.Snapshot)
		for _, id := range []string{"a", "b", "c"} {
			snap.Members = append(snap.Members, placement.Member{ID: id, Addr: id})
		}
		view, err := placementtest.NewView(placementtest.Chain(t, 3, "a b c"), snap)
		if err != nil {
			t.Fatal(err)
		}
		f.clocks, f.skews = map[string]*Clock{}, map[string]*atomic.Int64{}
		for _, id := range []string{"a", "b", "c", "g"} {
			skew := new(atomic.Int64)
			skew.Store(int64(skews[id]))
			f.skews[id], f.clocks[id] = skew, New(Options{Name: id, Self: strings.TrimPrefix(id, "g"), Peers: fleetPeers{f, id},
				View:   func() *placement.View { return view },
				System: func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }})
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		for _, c := range f.clocks {
			running.Go(func() { _ = c.Run(ctx) })
		}
		test(t)
	})
}

// wantTimes fails unless each program's Now is ahead by so much, give or take the delay of answers.
func (f *fleet) wantTimes(t *testing.T, ahead map[string]time.Duration) {
	t.Helper()
	for id, c := range f.clocks {
		if got := time.Until(c.Now()); (got - ahead[id]).Abs() > f.delay+time.Millisecond {
			t.Errorf("%s is %v ahead, want %v", id, got, ahead[id])
		}
	}
}

func TestOneWrongClockIsOutvotedAndNamed(t *testing.T) {
	for _, id := range []string{"a", "g"} {
		for _, skew := range []time.Duration{day, -time.Minute} {
			f := &fleet{delay: 10 * time.Millisecond}
			f.run(t, map[string]time.Duration{id: skew}, func(t *testing.T) {
				for _, c := range f.clocks {
					if err := c.Await(t.Context()); err != nil {
						t.Error(err)
					}
				}
				f.wantTimes(t, nil)
				time.Sleep(2 * lookEvery) // fake time
				got := f.clocks["b"].Reports()
				if len(got) != 1 || got[0].Program != id || fmt.Sprintf("%.0f", got[0].Ahead) != fmt.Sprint(skew.Seconds()) {
					t.Errorf("with %s off by %v, b reports %v", id, skew, got)
				}
				f.skews[id].Store(0)
				f.wantTimes(t, nil)
				if time.Sleep(2 * reportTime); len(f.clocks["b"].Reports()) > 0 {
					t.Errorf("%s is set right, and b reports %v", id, f.clocks["b"].Reports())
				}
			})
		}
	}
}

func TestAJumpIsCorrectedAtOnce(t *testing.T) {
	f := new(fleet)
	f.run(t, nil, func(t *testing.T) {
		_ = f.clocks["a"].Await(t.Context())
		f.skews["a"].Store(int64(day))
		f.wantTimes(t, nil)
	})
}

func TestAllClocksMayBeSetTogether(t *testing.T) {
	f := new(fleet)
	f.run(t, nil, func(t *testing.T) {
		time.Sleep(time.Minute) // fake time
		for _, skew := range f.skews {
			skew.Store(int64(day))
		}
		time.Sleep(2 * lookEvery)
		f.wantTimes(t, map[string]time.Duration{"a": day, "b": day, "c": day, "g": day})
	})
}

func TestAnAllowedSkewStaysButShortensNoTTL(t *testing.T) {
	f, skews := new(fleet), map[string]time.Duration{"a": 4 * time.Second, "g": -4 * time.Second}
	f.run(t, skews, func(t *testing.T) {
		time.Sleep(time.Minute) // fake time
		f.wantTimes(t, skews)
		if got := time.Until(f.clocks["g"].Latest()); got.Abs() > time.Millisecond {
			t.Errorf("a ttl at g counts from %v ahead, want the time of b and c", got)
		}
	})
}

func TestWritesGoByTheMedianOfTheNodes(t *testing.T) {
	const second = time.Second
	for name, row := range map[string]struct {
		skews map[string]time.Duration
		want  time.Duration // by how much every program's Corrected is ahead
	}{
		"a gateway is ahead":     {map[string]time.Duration{"g": 2 * second}, 0},
		"a gateway is behind":    {map[string]time.Duration{"g": -2 * second}, 0},
		"a node is behind, too":  {map[string]time.Duration{"g": -2 * second, "a": -3 * second}, 0},
		"a node is far behind":   {map[string]time.Duration{"g": -2 * second, "a": -day}, 0},
		"a gateway is far ahead": {map[string]time.Duration{"g": day}, 0},
		"all nodes differ":       {map[string]time.Duration{"a": -second, "b": second, "c": 2 * second}, second},
	} {
		f := &fleet{delay: 2 * time.Millisecond}
		f.run(t, row.skews, func(t *testing.T) {
			time.Sleep(time.Minute) // fake time
			for id, c := range f.clocks {
				if got := time.Until(c.Corrected()); (got - row.want).Abs() > f.delay+time.Millisecond {
					t.Errorf("%s: the writes of %s are %v ahead, want %v", name, id, got, row.want)
				}
			}
		})
	}
}

// The nearest node answers first, and may be the one with the wrong clock.
func TestNodesInAnotherZoneOutvoteAWrongClock(t *testing.T) {
	for _, far := range [][]string{{"c"}, {"c", "g"}} {
		for _, wrong := range []string{"a", "c", "a g", "c g"} {
			for _, skew := range []time.Duration{3 * time.Second, -3 * time.Second, day, -day} {
				f, skews := &fleet{far: far}, map[string]time.Duration{}
				for id := range strings.FieldsSeq(wrong) {
					skews[id] = skew
				}
				f.run(t, skews, func(t *testing.T) {
					time.Sleep(time.Minute) // fake time
					for id, c := range f.clocks {
						if err, got := c.Await(t.Context()), time.Until(c.Corrected()); err != nil || got.Abs() > farDelay {
							t.Errorf("with %v far away and %s off by %v, the writes of %s are %v ahead: %v",
								far, wrong, skew, id, got, err)
						}
					}
				})
			}
		}
	}
}

func TestASilentNodeHardlyDelaysTheFirstRequest(t *testing.T) {
	f := &fleet{silent: "c"}
	f.run(t, map[string]time.Duration{"g": day}, func(t *testing.T) {
		began := time.Now()
		for _, id := range []string{"a", "g"} {
			if err := f.clocks[id].Await(t.Context()); err != nil || time.Since(began) > stragglerWait {
				t.Errorf("%s admits a request after %v of fake time: %v", id, time.Since(began), err)
			}
		}
	})
}

func TestARightClockIsNotCorrected(t *testing.T) {
	for _, delay := range []time.Duration{0, 300 * time.Millisecond} {
		f := &fleet{delay: delay}
		f.run(t, nil, func(t *testing.T) {
			time.Sleep(time.Minute + 123) // fake time, and no whole step of a version
			f.clocks["g"].compare(t.Context())
			for id, c := range f.clocks {
				if got := time.Until(c.Corrected()); got != 0 {
					t.Errorf("with a delay of %v, the writes of %s are %v ahead", delay, id, got)
				}
			}
		})
	}
}

func TestWritesFollowASmallStepOfAllClocks(t *testing.T) {
	f := new(fleet)
	f.run(t, nil, func(t *testing.T) {
		time.Sleep(lookEvery / 2) // fake time
		for _, skew := range f.skews {
			skew.Store(int64(time.Second))
		}
		time.Sleep(lookEvery)
		for id, c := range f.clocks {
			if got := time.Until(c.Corrected()); got != time.Second {
				t.Errorf("the writes of %s are %v ahead, want a second", id, got)
			}
		}
	})
}

// To the program, a machine that was suspended looks as if all clocks had jumped.
func TestARequestAfterAJumpWaitsForAComparison(t *testing.T) {
	f := &fleet{delay: time.Millisecond}
	f.run(t, nil, func(t *testing.T) {
		time.Sleep(time.Minute + lookEvery/2) // fake time
		for _, skew := range f.skews {
			skew.Store(int64(time.Hour))
		}
		g := f.clocks["g"]
		if err := g.Await(t.Context()); err != nil || time.Until(g.Now()) != time.Hour {
			t.Errorf("the request goes by a time %v ahead, %v, want an hour", time.Until(g.Now()), err)
		}
	})
}

func TestAJumpThatNoNodeConfirmsAdmitsNoRequest(t *testing.T) {
	f := new(fleet)
	f.run(t, nil, func(t *testing.T) {
		time.Sleep(time.Minute + lookEvery/2) // fake time
		for id, skew := range f.skews {
			skew.Store(int64(time.Hour))
			f.down.Store(id, true)
		}
		g := f.clocks["g"]
		if err := g.Await(t.Context()); err == nil {
			t.Errorf("a request is admitted at a time %v behind the nodes", time.Hour-time.Until(g.Now()))
		}
		f.down.Clear()
		if err := g.Await(t.Context()); err != nil || time.Until(g.Now()) != time.Hour {
			t.Errorf("the request goes by a time %v ahead, %v, want an hour", time.Until(g.Now()), err)
		}
	})
}

func TestAComparisonThatASuspendInterruptsConfirmsNothing(t *testing.T) {
	f := &fleet{silent: "c"}
	f.run(t, nil, func(t *testing.T) {
		g := f.clocks["g"]
		time.Sleep(time.Minute) // fake time
		for before := g.reference.Load(); g.reference.Load() == before; {
			time.Sleep(time.Millisecond)
		}
		f.skews["g"].Store(int64(time.Minute)) // so that it compares at once
		g.wake <- struct{}{}
		synctest.Wait() // a and b have answered, and it waits for c
		for id, skew := range f.skews {
			skew.Add(int64(time.Hour))
			f.down.Store(id, true)
		}
		if err := g.Await(t.Context()); err == nil {
			t.Errorf("a request is admitted at a time %v behind the nodes", time.Hour-time.Until(g.Now()))
		}
	})
}

func TestALateCorrectionOfASlowClockIsAnnouncedOnce(t *testing.T) {
	f := new(fleet)
	f.down.Store("c", true)
	f.run(t, map[string]time.Duration{"a": -time.Hour}, func(t *testing.T) {
		a, calls := f.clocks["a"], make(chan time.Duration, 100)
		a.WhenBehind(func() { calls <- time.Until(a.Now()) })
		time.Sleep(time.Minute) // fake time
		if len(calls) > 0 {
			t.Fatal("the word of one node has corrected the clock")
		}
		f.down.Clear()
		time.Sleep(time.Hour)
		if len(calls) != 1 || (<-calls).Abs() > time.Millisecond {
			t.Error("want one call, at which Now is the cluster's time")
		}
	})
}

// Neither can tell which is wrong. So the later one expires no key, and dates no client's write.
func TestOfTwoClocksTheEarlierCounts(t *testing.T) {
	f := new(fleet)
	f.down.Store("c", true)
	f.run(t, map[string]time.Duration{"a": day}, func(t *testing.T) {
		time.Sleep(time.Minute) // fake time
		f.wantTimes(t, nil)
		if err := f.clocks["a"].Await(t.Context()); err == nil || f.clocks["b"].Await(t.Context()) != nil {
			t.Errorf("a says %v, and only a should refuse requests", err)
		}
		if got := f.clocks["b"].Reports(); len(got) != 2 || got[0].Witness != "b" || got[1].Witness != "a" {
			t.Errorf("b reports %v, want a and b, each by the other's word", got)
		}
	})
}

func TestACorrectionOutlastsTheLossOfNodes(t *testing.T) {
	f := new(fleet)
	f.run(t, map[string]time.Duration{"g": -day}, func(t *testing.T) {
		_ = f.clocks["g"].Await(t.Context())
		f.down.Store("b", true)
		f.down.Store("c", true)
		time.Sleep(2 * keepFor) // fake time
		f.wantTimes(t, nil)
	})
}

func TestNothingIsDeletedByAClockThatNobodyHasConfirmed(t *testing.T) {
	f := new(fleet)
	f.down.Store("b", true)
	f.down.Store("c", true)
	f.run(t, map[string]time.Duration{"a": day}, func(t *testing.T) {
		c := f.clocks["a"]
		_ = c.Await(t.Context()) // returns, so that requests fail for lack of a quorum
		time.AfterFunc(time.Minute, func() { f.down.Delete("b") })
		began := time.Now()
		_ = c.WhenChecked(func(context.Context) error {
			if time.Since(began) < time.Minute || time.Until(c.Now()) > time.Second {
				t.Errorf("the task begins after %v, %v ahead", time.Since(began), time.Until(c.Now()))
			}
			return nil
		})(t.Context())
	})
}

// Requests that are under way at a shutdown must not wait for a comparison that never comes.
func TestNobodyWaitsForAClockThatHasStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Options{View: func() *placement.View { return nil }})
		running, stop := context.WithCancel(t.Context())
		stop()
		_ = c.Run(running)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _ = c.Await(ctx); ctx.Err() != nil {
			t.Error("the request waits until its deadline")
		}
	})
}

func TestRightClocksCostLittle(t *testing.T) {
	f := new(fleet)
	f.run(t, nil, func(t *testing.T) {
		time.Sleep(time.Hour) // fake time
		if most := 2 * 9 * int64(time.Hour/compareEvery); f.asked.Load() > most {
			t.Errorf("%d requests in an hour, want %d at most", f.asked.Load(), most)
		}
		for _, c := range f.clocks {
			if !slices.Equal(c.Reports(), nil) {
				t.Errorf("all clocks agree, and %s reports %v", c.opt.Name, c.Reports())
			}
		}
	})
}
