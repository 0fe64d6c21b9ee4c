package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// All times in this file are fake.
const (
	patientFor = 7 * time.Second
	longStall  = 6500 * time.Millisecond
)

func patient(t *testing.T) context.Context {
	return coordinator.WithStallTimeout(t.Context(), patientFor)
}

// A stall has node c dead, and freezes node b. As with a real one, b soon fails its check, and loses its
// connection after two seconds. When it wakes, it handles what had been sent until then.
type stall struct {
	*cluster
	lasts time.Duration

	mu    sync.Mutex // guards the rest
	left  int        // requests that b handles before it freezes; negative for all
	began time.Time  // zero until then
}

// stalling returns a coordinator whose requests go through a stall that has yet to be armed.
func (c *cluster) stalling(lasts time.Duration) (*coordinator.Coordinator, *stall) {
	c.kill("c")
	c.passing("a", "b")
	s := &stall{cluster: c, lasts: lasts, left: -1}
	return c.intercepted(1, coordinator.Options{}, s.see), s
}

func (s *stall) beginAfter(requests int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left, s.began = requests, time.Time{}
}

// end keeps the stall from beginning, and reports whether it has begun.
func (s *stall) end() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left = -1
	return !s.began.IsZero()
}

func (s *stall) see(m message) {
	const disconnect = 2 * time.Second
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.node == "b" {
		if s.left--; s.left == -1 {
			s.freezeLocked()
		}
	}
	switch frozen := time.Since(s.began); {
	case m.node != "b" || frozen >= s.lasts:
		s.deliver(m)
	case frozen >= disconnect:
		m.replies <- wire.Reply{Node: "b", Err: fmt.Errorf("no connection: %w", wire.ErrNotSent)}
	default:
		s.messages.Go(func() {
			time.Sleep(min(disconnect-frozen, time.Until(m.deadline)))
			m.replies <- wire.Reply{Node: "b", Err: fmt.Errorf("connection closed: %w", wire.ErrNoAnswer)}
		})
		s.deliverAfter(s.lasts-frozen, message{m.Request, "b", time.Now().Add(time.Hour), make(chan wire.Reply, 1)})
	}
}

func (s *stall) freezeLocked() {
	s.began = time.Now()
	b := s.nodes["b"]
	b.mu.Lock()
	b.silent, b.awaitedSince = true, time.Now()
	b.mu.Unlock()
	s.messages.Go(func() {
		time.Sleep(time.Second)
		s.passing("a")
		time.Sleep(s.lasts - time.Second)
		s.set("b", func(n *testNode) { n.silent = false })
		s.passing("a", "b")
	})
}

func appendX(held record.Record) *record.Record {
	return new(valued(held.Key, string(held.Value)+"x"))
}

// atOnce runs n requests concurrently, and counts those that fail.
func atOnce(n int, request func(i int) error) (failed int, one error) {
	errs := make([]error, n)
	var clients sync.WaitGroup
	for i := range n {
		clients.Go(func() { errs[i] = request(i) })
	}
	clients.Wait()
	for _, err := range errs {
		if err != nil {
			failed, one = failed+1, err
		}
	}
	return failed, one
}

// The stall begins at each message of each operation in turn. The key holds "v" before.
func TestPatientOperationsOutlastAStallAndTakeEffectOnce(t *testing.T) {
	type operation func(ctx context.Context, co *coordinator.Coordinator, key string) error
	for name, op := range map[string]struct {
		run   operation
		after string
	}{
		"read": {func(ctx context.Context, co *coordinator.Coordinator, key string) error {
			_, err := co.Get(ctx, key, coordinator.ReadOptions{})
			return err
		}, "v"},
		"list": {func(ctx context.Context, co *coordinator.Coordinator, key string) error {
			_, err := co.List(ctx, key, "", 9, coordinator.ReadOptions{Separator: "/"})
			return err
		}, "v"},
		"cached folder": {func(ctx context.Context, co *coordinator.Coordinator, key string) error {
			cursor, err := co.Scan(ctx, key, coordinator.FollowOptions{},
				func([]coordinator.Entry, string) (bool, error) { return false, nil })
			if err == nil {
				_, _, err = co.Changes(ctx, key, cursor, coordinator.FollowOptions{})
			}
			if errors.Is(err, coordinator.ErrCursorLost) { // the cache scans again
				return nil
			}
			return err
		}, "v"},
		"plain write": {func(ctx context.Context, co *coordinator.Coordinator, key string) error {
			_, err := co.Replace(ctx, valued(key, "w"), never)
			return err
		}, "w"},
		"conditional write": {func(ctx context.Context, co *coordinator.Coordinator, key string) error {
			_, _, err := co.Change(ctx, key, appendX)
			return err
		}, "vx"},
		"fenced write": {func(ctx context.Context, co *coordinator.Coordinator, key string) error {
			_, _, err := co.ChangeWithIntent(ctx, key, coordinator.Intent{Checks: true},
				func(held record.Record) (*record.Record, error) {
					_, err := co.Get(ctx, "lock", coordinator.ReadOptions{UnderIntent: true})
					return appendX(held), err
				})
			return err
		}, "vx"},
		"transaction": {func(ctx context.Context, co *coordinator.Coordinator, key string) error {
			_, err := co.Transact(ctx, coordinator.Transaction{Keys: []string{key, key + "2"}, MaxBytes: 1 << 10,
				Decide: func(held map[string]record.Record) ([]record.Record, error) {
					return []record.Record{*appendX(held[key]), *appendX(held[key+"2"])}, nil
				}})
			return err
		}, "vx"},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co, s := c.stalling(longStall)
				for n := 0; ; n++ {
					key := fmt.Sprintf("k%d.", n)
					mustPut(t, co, key, "v")
					s.beginAfter(n)
					if err := op.run(patient(t), co, key); err != nil {
						t.Errorf("with a stall after %d messages: %v", n, err)
					}
					begun := s.end()
					c.messages.Wait()
					if wantValue(t, co, key, op.after); !begun {
						return
					}
				}
			})
		})
	}
}

func TestPatienceHasAnEnd(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, s := c.stalling(time.Minute)
		for _, q := range []struct {
			patience, from, to time.Duration
			messages           int
			want               error
		}{
			{0, 0, 2 * time.Second, 0, coordinator.ErrQuorumUnavailable},
			{0, 0, 2100 * time.Millisecond, 1, coordinator.ErrOutcomeUnknown},
			{patientFor, longStall, patientFor, 0, coordinator.ErrQuorumUnavailable},
			{patientFor, longStall, patientFor, 1, coordinator.ErrOutcomeUnknown},
		} {
			s.beginAfter(q.messages)
			began := time.Now()
			_, _, err := co.Change(coordinator.WithStallTimeout(t.Context(), q.patience), fmt.Sprint(q), appendX)
			wantError(t, err, q.want, q.want != coordinator.ErrOutcomeUnknown, "Start the nodes")
			if took := time.Since(began); took < q.from || took > q.to {
				t.Errorf("%+v: the write fails after %v", q, took)
			}
			c.messages.Wait()
		}
	})
}

// More requests arrive during a stall than their queues admit.
func TestQueuesKeepPatientRequestsDuringAStall(t *testing.T) {
	tier.CI(t)
	for name, q := range map[string]struct {
		clients int
		send    func(ctx context.Context, co *coordinator.Coordinator, i int) error
	}{
		"reads": {700, func(ctx context.Context, co *coordinator.Coordinator, i int) error {
			_, err := co.Get(ctx, fmt.Sprint(i), coordinator.ReadOptions{})
			return err
		}},
		"lists": {66, func(ctx context.Context, co *coordinator.Coordinator, _ int) error {
			_, err := co.List(ctx, "", "", 9, coordinator.ReadOptions{})
			return err
		}},
		"transactions": {9, func(ctx context.Context, co *coordinator.Coordinator, i int) error {
			var keys []string
			for k := range 128 {
				keys = append(keys, fmt.Sprintf("%d/%03d", i, k))
			}
			_, err := co.Transact(ctx, coordinator.Transaction{Keys: keys,
				Decide: func(map[string]record.Record) ([]record.Record, error) { return nil, nil }})
			return err
		}},
		"one key": {100, func(ctx context.Context, co *coordinator.Coordinator, i int) error {
			if i > 0 {
				time.Sleep(time.Second) // by now, the stall is known
			}
			_, _, err := co.Change(ctx, "k", appendX)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co, s := c.stalling(3 * time.Second)
				s.beginAfter(0)
				failed, err := atOnce(q.clients, func(i int) error { return q.send(patient(t), co, i) })
				if failed > 0 {
					t.Errorf("%d of %d requests fail, such as: %v", failed, q.clients, err)
				}
			})
		})
	}
}

// Each ballot takes over a second, as on a starved machine.
func TestContendersForALockWaitForSlowBallots(t *testing.T) {
	for clients, intent := range map[int]coordinator.Intent{5: {}, 200: {Locking: true}} {
		inCluster(t, func(t *testing.T, c *cluster) {
			co := c.coordinator(1, 0, coordinator.Options{})
			for _, id := range c.ids {
				c.set(id, func(n *testNode) { n.delay = 300 * time.Millisecond })
			}
			failed, err := atOnce(clients, func(i int) error {
				acquire := func(held record.Record) (*record.Record, error) {
					if held.Exists() {
						return nil, nil
					}
					rec := valued("lock", fmt.Sprint(i))
					if intent.Locking {
						rec.Lock = &record.Lock{Session: fmt.Sprint(i), Index: 1}
					}
					return &rec, nil
				}
				_, _, err := co.ChangeWithIntent(patient(t), "lock", intent, acquire)
				return err
			})
			if failed > 0 {
				t.Errorf("%+v: %d of %d contenders fail, such as: %v", intent, failed, clients, err)
			}
		})
	}
}

// All nodes answer, but too slowly for so many requests.
func TestPatienceDoesNotLengthenQueuesUnderOverload(t *testing.T) {
	for name, q := range map[string]struct {
		clients int
		delay   time.Duration // of each message
		send    func(ctx context.Context, co *coordinator.Coordinator, i int) error
	}{
		"reads": {2000, 400 * time.Millisecond, func(ctx context.Context, co *coordinator.Coordinator, i int) error {
			_, err := co.Get(ctx, fmt.Sprint(i), coordinator.ReadOptions{})
			return err
		}},
		"lists": {300, 400 * time.Millisecond, func(ctx context.Context, co *coordinator.Coordinator, _ int) error {
			_, err := co.List(ctx, "", "", 9, coordinator.ReadOptions{})
			return err
		}},
		"one key": {500, 5 * time.Millisecond, func(ctx context.Context, co *coordinator.Coordinator, _ int) error {
			_, _, err := co.Change(ctx, "k", appendX)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.coordinator(1, 0, coordinator.Options{})
				for _, id := range c.ids {
					c.set(id, func(n *testNode) { n.delay = q.delay })
				}
				var late atomic.Int64
				began := time.Now()
				failed, err := atOnce(q.clients, func(i int) error {
					err := q.send(patient(t), co, i)
					if time.Since(began) > 3*time.Second {
						late.Add(1)
					}
					return err
				})
				if failed == 0 || !errors.Is(err, limits.ErrOverloaded) || late.Load() > 0 {
					t.Errorf("%d requests fail (%v), and %d end after 3 s, want some overloaded, and none late",
						failed, err, late.Load())
				}
			})
		})
	}
}

// A write appears in history at the time of its version. So the manual's promise has to cover the oldest version
// that can be acknowledged, and the skew of its gateway's clock.
func TestNoWriteIsAcknowledgedAfterReadsOfItsTimeAreRepeatable(t *testing.T) {
	manual, err := os.ReadFile("../../../deploy/docs/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	_, promise, _ := strings.Cut(string(manual), "**Reads are repeatable.**")
	var seconds int
	if _, err := fmt.Sscanf(promise, " Once TIME is %d seconds ago", &seconds); err != nil {
		t.Fatalf("guarantees.md doesn't say when reads are repeatable: %v", err)
	}
	allowed := time.Duration(seconds)*time.Second - record.DefaultMaxSkew
	for name, write := range map[string]func(context.Context, *coordinator.Coordinator) (record.Version, error){
		"Replace": func(ctx context.Context, co *coordinator.Coordinator) (record.Version, error) {
			return co.Replace(ctx, valued("k", "v"), never)
		},
		"Change": func(ctx context.Context, co *coordinator.Coordinator) (record.Version, error) {
			_, after, err := co.Change(ctx, "k", appendX)
			return after.Version, err
		},
		"Transact": func(ctx context.Context, co *coordinator.Coordinator) (record.Version, error) {
			return co.Transact(ctx, setBoth())
		},
	} {
		var oldest time.Duration
		for _, lasts := range []time.Duration{httpapi.ConsulPatience - time.Second, allowed} {
			inCluster(t, func(t *testing.T, c *cluster) {
				co, s := c.stalling(lasts)
				for requests, stalled := 0, true; stalled; requests++ {
					s.beginAfter(requests)
					if v, err := write(coordinator.WithStallTimeout(t.Context(), httpapi.ConsulPatience), co); err == nil {
						oldest = max(oldest, time.Since(v.Moment()))
					}
					stalled = s.end()
					c.messages.Wait()
				}
			})
		}
		if oldest < httpapi.ConsulPatience-time.Second || oldest > allowed {
			t.Errorf("the slowest %s was acknowledged %v after its version, want a stall's length and at most %v",
				name, oldest, allowed)
		}
	}
}
