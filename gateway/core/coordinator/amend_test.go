package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// linesWithout returns the history of the key k from one version to another, as the nodes tell it while one of them is down.
func (c *cluster) linesWithout(down string, from, to record.Version) []asof.Line {
	c.t.Helper()
	nodes := &historyquery.Nodes{View: c.view.Load, Timeout: time.Minute, Random: c.random,
		Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			if m.ID == down {
				return nil, errors.New("is down")
			}
			return c.nodes[m.ID].real.Past(ctx, q)
		}}
	lines, next, err := nodes.Changes(c.t.Context(), asof.Query{Key: "k", From: from, To: to, Values: true, Most: 1 << 20})
	if err != nil || next != nil {
		c.t.Fatalf("without %s, history ends at %v with %v", down, next, err)
	}
	return lines
}

// logWithout returns the values that the key k has had since a version.
func (c *cluster) logWithout(down string, from record.Version) (values []string) {
	c.t.Helper()
	for _, l := range c.linesWithout(down, from, asof.Never) {
		if !l.Deleted {
			values = append(values, string(l.Value))
		}
	}
	return slices.Compact(values)
}

// wantLog checks that each majority tells the same values of the key k.
func (c *cluster) wantLog(from record.Version, want string) {
	c.t.Helper()
	for _, down := range c.ids {
		if got := strings.Join(c.logWithout(down, from), " "); got != want {
			c.t.Errorf("without %s, the log is %q, want %q", down, got, want)
		}
	}
}

// awaitHistory waits until history covers the present, and returns that.
func awaitHistory() record.Version {
	time.Sleep(3 * asof.Skew) // fake time
	return record.At(time.Now().Add(-time.Second))
}

// reaching returns a coordinator whose messages reach only these nodes.
func (c *cluster) reaching(writer uint64, nodes ...string) *coordinator.Coordinator {
	return c.intercepted(writer, coordinator.Options{}, func(m message) {
		if slices.Contains(nodes, m.node) {
			c.deliver(m)
		} else {
			m.answer(wire.NotReady)
		}
	})
}

// overtaken returns a coordinator whose first record reaches a at once, and the other nodes only after rivals have had 100 ms.
// see, unless it is nil, gets all other messages.
func (c *cluster) overtaken(writer uint64, opt coordinator.Options, see func(message)) *coordinator.Coordinator {
	var mu sync.Mutex
	var first record.Version
	return c.intercepted(writer, opt, func(m message) {
		mu.Lock()
		if first.IsZero() && (m.Op == wire.OpAccept || m.Op == wire.OpWrite) {
			first = m.Record.Version
		}
		isFirst := m.Op != wire.OpAmend && !first.IsZero() && m.Record.Version == first
		mu.Unlock()
		switch {
		case isFirst && m.node != "a":
			c.deliverAfter(100*time.Millisecond, m)
		case isFirst || see == nil:
			c.deliver(m)
		default:
			see(m)
		}
	})
}

// replaceValue sets the key k to a value if it has another one.
func replaceValue(ctx context.Context, co *coordinator.Coordinator, from, to string) error {
	_, err := co.PutIf(ctx, valued("k", to), func(held record.Record) bool { return string(held.Value) == from })
	return err
}

// after runs a rival's write a moment later, and returns a function that waits for it.
func after(t *testing.T, delay time.Duration, write func() error) (wait func()) {
	var rival sync.WaitGroup
	rival.Go(func() {
		time.Sleep(delay) // fake time
		if err := write(); err != nil {
			t.Errorf("the rival's write: %v", err)
		}
	})
	return rival.Wait
}

func TestARejectedWriteIsNotInHistory(t *testing.T) {
	for _, old := range []string{"", "old"} { // without a record, ballots alone lie around the void
		inCluster(t, func(t *testing.T, c *cluster) {
			from, rival := awaitHistory(), c.reaching(2, "b", "c")
			if old != "" {
				mustPut(t, rival, "k", old)
			}
			defer after(t, 50*time.Millisecond, func() error { return replaceValue(t.Context(), rival, old, "winner") })()
			abandoned := after(t, 20*time.Millisecond, func() error {
				for _, id := range []string{"b", "c"} {
					c.Send(id, "", &wire.Request{Op: wire.OpPrepare, Key: "k", Ballot: versionIn(0, 7),
						ReplicaSet: c.view.Load().ReplicaSet(c.view.Load().Slot("k"))}, time.Now().Add(time.Second), make(chan wire.Reply, 1))
				}
				return nil
			})
			beforeWinner := record.At(time.Now().Add(40 * time.Millisecond))
			err := replaceValue(t.Context(), c.overtaken(1, coordinator.Options{}, nil), old, "loser")
			if abandoned(); !errors.Is(err, coordinator.ErrPreconditionFailed) {
				t.Fatalf("the loser gets %v", err)
			}
			c.wantLog(from, strings.TrimSpace(old+" winner"))
			for _, down := range c.ids {
				got := ""
				for _, l := range c.linesWithout(down, beforeWinner, beforeWinner) {
					got = string(l.Value)
				}
				if got != old {
					t.Errorf("without %s, the key was %q just before the winner, want %q", down, got, old)
				}
			}
		})
	}
}

func TestARetriedWriteIsInHistoryOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		from, rival := awaitHistory(), c.reaching(2, "b", "c")
		mustPut(t, rival, "k", "old")
		defer after(t, 20*time.Millisecond, func() error { _, err := rival.Put(t.Context(), valued("k", "rival")); return err })()
		mustPut(t, c.overtaken(1, coordinator.Options{}, nil), "k", "retried")
		c.wantLog(from, "old rival retried")
	})
}

// A plain write loses against a ballot or another plain write, and no replica takes its retry.
func TestARejectedWriteWhoseRetryFailsHasNoEffect(t *testing.T) {
	for _, losesToBallot := range []bool{false, true} {
		inCluster(t, func(t *testing.T, c *cluster) {
			from, rival := awaitHistory(), c.reaching(2, "b", "c")
			mustPut(t, rival, "k", "old")
			defer after(t, 20*time.Millisecond, func() error {
				if losesToBallot {
					return replaceValue(t.Context(), rival, "old", "winner")
				}
				_, err := rival.Put(t.Context(), valued("k", "winner"))
				return err
			})()
			co := c.overtaken(1, coordinator.Options{}, func(m message) {
				if string(m.Record.Value) == "loser" {
					m.answer(wire.NotReady)
				} else {
					c.deliver(m)
				}
			})
			_, err := co.Put(t.Context(), valued("k", "loser"))
			if e, ok := errors.AsType[*coordinator.Error](err); !ok || !e.NoEffect {
				t.Fatalf("ballot=%v: the loser gets %#v", losesToBallot, err)
			}
			c.wantLog(from, "old winner")
		})
	}
}

func TestAWriteWhoseVoidFailsHasAnUnknownOutcome(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		rival := c.reaching(2, "b", "c")
		defer after(t, 20*time.Millisecond, func() error { return replaceValue(t.Context(), rival, "", "winner") })()
		co := c.overtaken(1, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpVoid && m.node != "a" {
				m.answer(wire.NotReady)
			} else {
				c.deliver(m)
			}
		})
		err := replaceValue(t.Context(), co, "", "loser")
		if e, ok := errors.AsType[*coordinator.Error](err); !ok || e.Err != coordinator.ErrOutcomeUnknown || e.NoEffect {
			t.Errorf("the loser gets %v, want an unknown outcome", err)
		}
	})
}

func TestAWriteOnWhichABallotHasBuiltIsOnAMajority(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		from := awaitHistory()
		rival := c.intercepted(2, coordinator.Options{}, func(m message) {
			if m.node == "c" { // too late for the rival's quorum, but before the write
				c.deliverAfter(30*time.Millisecond, m)
			} else {
				c.deliver(m)
			}
		})
		defer after(t, 20*time.Millisecond, func() error { return replaceValue(t.Context(), rival, "first", "second") })()
		var isAmended atomic.Bool
		co := c.overtaken(1, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpAmend && m.node == "c" {
				isAmended.Store(true)
				m.answer(wire.NotReady)
			} else {
				c.deliver(m)
			}
		})
		if err := replaceValue(t.Context(), co, "", "first"); err != nil || !isAmended.Load() {
			t.Fatalf("the write gets %v, and is amended: %v", err, isAmended.Load())
		}
		c.wantLog(from, "first second")
	})
}

// Only a stores the loser, and then a rewrite of it. The rewrite's own operation goes on, or has to give up.
func TestARewriteThatMissesItsQuorumRepeatsNoLoser(t *testing.T) {
	for _, cutOffFor := range []time.Duration{0, 10 * time.Second} {
		inCluster(t, func(t *testing.T, c *cluster) {
			from, winner := awaitHistory(), c.reaching(3, "b", "c")
			mustPut(t, c.coordinator(4, 0, coordinator.Options{}), "k", "old")
			time.Sleep(time.Second)
			began := time.Now()
			rewriter := c.overtaken(2, coordinator.Options{}, func(m message) {
				isEarly := time.Since(began) < 30*time.Millisecond
				if (isEarly && m.node == "c") || (!isEarly && time.Since(began) < cutOffFor) {
					m.answer(wire.NotReady)
				} else {
					c.deliver(m)
				}
			})
			rewritten := after(t, 20*time.Millisecond, func() error {
				_, _, err := rewriter.Change(t.Context(), "k", func(record.Record) *record.Record { return nil })
				if (err != nil) != (cutOffFor > 0) {
					return fmt.Errorf("the rewriter gets %w", err)
				}
				return nil
			})
			defer after(t, 40*time.Millisecond, func() error { return replaceValue(t.Context(), winner, "old", "winner") })()
			err := replaceValue(t.Context(), c.overtaken(1, coordinator.Options{}, nil), "old", "loser")
			if rewritten(); !errors.Is(err, coordinator.ErrPreconditionFailed) {
				t.Fatalf("the loser gets %v", err)
			}
			time.Sleep(2 * cutOffFor)
			c.wantLog(from, "old winner")
		})
	}
}

// Only a stores the loser, which has the index of the old value. A ballot finds both, and gives the loser a new index, but only
// a stores that rewrite, too. History repeats a rewrite at its new index, where the loser's own void doesn't reach.
func TestALoserIsNotInHistoryAtItsNewIndex(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		from, winner, old := awaitHistory(), c.reaching(3, "b", "c"), versionIn(0, 1)
		c.store(t, wire.OpWrite, old, "old", "b", "c")
		c.store(t, wire.OpWrite, laterWithIndexOf(old), "loser", "a")
		time.Sleep(time.Second) // fake time
		began := time.Now()
		rewriter := c.overtaken(2, coordinator.Options{}, func(m message) {
			if m.node == "c" && time.Since(began) < 30*time.Millisecond {
				m.answer(wire.NotReady)
			} else {
				c.deliver(m)
			}
		})
		defer after(t, 20*time.Millisecond, func() error { return replaceValue(t.Context(), winner, "old", "winner") })()
		_, held, err := rewriter.Change(t.Context(), "k", func(record.Record) *record.Record { return nil })
		if err != nil {
			t.Fatal(err)
		}
		if _, isReindexed := c.values.Load(laterWithIndexOf(old).Reindexed()); !isReindexed {
			t.Fatal("no ballot has given the loser a new index")
		}
		for _, id := range c.ids { // as the loser's gateway does
			c.tell(t, id, &wire.Request{Op: wire.OpVoid, ReplicaSet: c.view.Load().ReplicaSet(c.view.Load().Slot("k")), Key: "k",
				Ballot: laterWithIndexOf(old), Base: held.Version})
		}
		c.wantLog(from, "old winner")
	})
}

func TestTheValueOfACommittedTransactionGetsNoVoid(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		awaitHistory()
		began := time.Now()
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			isValue := (m.Op == wire.OpAccept || m.Op == wire.OpWriteBack) && m.Key == "k" && m.Record.Pending().IsZero()
			if isValue && m.node != "a" && time.Since(began) < 10*time.Second {
				m.answer(wire.NotReady)
			} else {
				c.deliver(m)
			}
		})
		id, err := co.Transact(t.Context(), coordinator.Transaction{Keys: []string{"k", "other"}, MaxBytes: 1 << 10,
			Decide: func(map[string]record.Record) ([]record.Record, error) {
				return []record.Record{valued("k", "new"), valued("other", "new")}, nil
			}})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // fake time
		mustPut(t, c.coordinator(8, 0, coordinator.Options{}), "k", "later")
		time.Sleep(20 * time.Second)
		if lines := c.linesWithout("c", id, id); len(lines) != 1 || string(lines[0].Value) != "new" {
			t.Errorf("history has %+v at the transaction's version", lines)
		}
	})
}

func TestWritesThatReachTheirQuorumAmendNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpVoid || m.Op == wire.OpAmend {
				t.Errorf("%s gets the operation %d", m.node, m.Op)
			}
			c.deliver(m)
		})
		for _, write := range racers {
			if _, err := write(t.Context(), co, "value"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // fake time
		}
	})
}
