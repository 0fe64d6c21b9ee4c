package replica_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http/httptest"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/handlers/history"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/replica"
)

var seeds = flag.Uint64("seeds", 1, "how many runs of random transfers to make")

// A link is a gateway's network. From some request on, the gateway is frozen for a while, or dead.
type link struct {
	replica.Peers
	left   atomic.Int64  // requests until then
	frozen time.Duration // zero for dead
	thaw   sync.Once
	until  time.Time
	late   *sync.WaitGroup
}

func (l *link) Silent(string) bool { return false }

func (*link) Unheard(string) time.Duration   { return 0 }
func (*link) RoundTrip(string) time.Duration { return 0 }
func (*link) AwaitsLarge(string) bool        { return false }
func (*link) OnStop(func(string, wire.Stop)) {}

func (l *link) Send(node, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply) {
	switch {
	case l.left.Add(-1) >= 0:
		l.Peers.Send(node, addr, req, deadline, to)
	case l.frozen == 0:
		to <- wire.Reply{Node: node, Err: wire.ErrNoAnswer}
	default:
		l.thaw.Do(func() { l.until = time.Now().Add(l.frozen) })
		l.late.Go(func() {
			time.Sleep(time.Until(l.until)) // fake time, like all in this file
			l.Peers.Send(node, addr, req, deadline, to)
		})
	}
}

// A bank has accounts whose sum is zero. Each transfer also writes the key memo, as do plain PUTs.
type bank struct {
	*replicatest.Cluster
	rng    *rand.Rand
	late   sync.WaitGroup
	writer uint64
}

const memo = "bank/memo"

func (b *bank) gateway(requests int, frozen time.Duration) *coordinator.Coordinator {
	l := &link{Peers: b.Peers("a"), frozen: frozen, late: &b.late}
	l.left.Store(int64(requests))
	b.writer += 10
	c, err := coordinator.New(b.View.Load, l, record.NewClock(time.Now, b.writer, 5*time.Second),
		coordinator.Options{})
	if err != nil {
		b.T.Fatal(err)
	}
	return c
}

// source returns the history as a new gateway has it, which has cached nothing.
func (b *bank) source() historyquery.Source {
	return &history.Transactions{Outcome: b.gateway(1<<30, 0).Outcome, Source: &historyquery.Nodes{
		View: b.View.Load, Timeout: 10 * time.Second, Random: b.rng.Float64,
		Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			return b.Running(m.ID).Past(ctx, q)
		}}}
}

func transfer(c *coordinator.Coordinator, from, to string, amount int) (record.Version, error) {
	return c.Transact(context.Background(), coordinator.Transaction{MaxBytes: 1 << 20,
		Keys: []string{from, to, memo},
		Decide: func(held map[string]record.Record) ([]record.Record, error) {
			add := func(key string, n int) record.Record {
				was, _ := strconv.Atoi(string(held[key].Value))
				return record.Record{Key: key, Value: fmt.Append(nil, was+n), Deleted: was+n == 0}
			}
			return []record.Record{add(from, -amount), add(to, amount), {Key: memo, Value: []byte("0")}}, nil
		}})
}

// balances lists the accounts at a time, one key a page, with a pause after the first.
func (b *bank) balances(at record.Version, pause time.Duration) map[string]int {
	all, sum, source := map[string]int{}, 0, b.source()
	for q := (asof.Query{Prefix: "bank/", From: at, To: at, Values: true, Most: 1}); ; pause = 0 {
		lines, next, err := source.Changes(b.T.Context(), q)
		if err != nil {
			b.T.Fatalf("list at %v: %v", at, err)
		}
		for _, l := range lines {
			if n, _ := strconv.Atoi(string(l.Value)); n != 0 {
				all[l.Key], sum = n, sum+n
			}
		}
		if next == nil {
			break
		}
		q.After = *next
		time.Sleep(pause)
	}
	if sum != 0 {
		b.T.Errorf("at %v the accounts are %v, whose sum isn't zero", at, all)
	}
	return all
}

// logged returns how many keys /log/ shows as changed at each version.
func (b *bank) logged(since record.Version) map[record.Version]int {
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(r, authz.NewStore(nil), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 64 << 20})
	history.Mount(r, nil, b.source(), history.Options{})
	w := httptest.NewRecorder()
	r.ServeHTTP(w, httptest.NewRequest("GET", "/log/bank/?changed&since="+since.String(), nil))
	keys := map[record.Version]int{}
	for line := range bytes.Lines(w.Body.Bytes()) {
		var l struct{ Version record.Version }
		if err := json.Unmarshal(line, &l); err != nil || w.Code != 200 {
			b.T.Fatalf("the log has status %d and the line %s: %v", w.Code, line, err)
		}
		keys[l.Version]++
	}
	return keys
}

// The gateway of a transfer stops after each number of its requests, for a while and for ever.
func TestEveryTimeHasAllOfATransferOrNone(t *testing.T) {
	tier.CI(t)
	for seed := range *seeds {
		synctest.Test(t, func(t *testing.T) {
			t.Log("seed", seed)
			b := &bank{rng: rand.New(rand.NewPCG(seed, 1)), Cluster: replicatest.NewWithSlots(t,
				repair.Options{CollectAfter: time.Minute}, nil, "a", "b", "c")}
			defer b.late.Wait()
			time.Sleep(20 * time.Second) // until the nodes cover the present
			b.run(record.At(time.Now()))
		})
	}
}

// Only a and b have answered the query. After the move, c and d are a quorum without them.
func TestACeilingMovesWithItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		time.Sleep(time.Minute)
		id, at := c.At(time.Second), c.At(0)
		for _, node := range []string{"a", "b"} {
			if _, err := c.Running(node).Past(t.Context(), asof.Query{From: at, To: at, Most: 1}); err != nil {
				t.Fatal(err)
			}
		}
		c.Move("b", "c", "d")
		time.Sleep(time.Minute)
		c.Want("d", &wire.Request{Op: wire.OpAccept, Key: "k",
			Record: c.Record("k", record.BallotOf(id), "old").WithPending(id)}, wire.Rejected)
	})
}

func (b *bank) run(since record.Version) {
	t, healthy := b.T, b.gateway(1<<30, 0)
	seen := map[record.Version]map[string]int{}
	want, unknown := map[record.Version]int{}, 0 // keys that each acknowledged write has changed
	for _, step := range b.rng.Perm(2 * 34) {
		frozen := time.Duration(step%2*(50+b.rng.IntN(900))) * time.Millisecond
		c, amount, first := b.gateway(step/2, frozen), 1+b.rng.IntN(2), b.rng.IntN(2)
		from, to := fmt.Sprint("bank/", first), fmt.Sprint("bank/", first+1+b.rng.IntN(2))
		if b.rng.IntN(2) == 0 {
			amount = -amount
		}
		var id record.Version
		var err error
		var running sync.WaitGroup
		running.Go(func() { id, err = transfer(c, from, to, amount) })
		time.Sleep(20 * time.Millisecond)
		if b.rng.IntN(2) == 0 {
			v, err := healthy.Put(t.Context(), record.Record{Key: memo, Value: []byte("0")})
			if want[v] = 1; err != nil {
				t.Fatal(err)
			}
		}
		at := record.At(time.Now().Add(time.Duration(b.rng.IntN(40)-10) * time.Millisecond))
		seen[at] = b.balances(at, frozen)
		running.Wait()
		if e, ok := errors.AsType[*coordinator.Error](err); err == nil {
			want[id] = 3
		} else if !ok || !e.NoEffect {
			unknown++
		}
	}
	check := func(when string) {
		for at, was := range seen {
			if is := b.balances(at, 0); !maps.Equal(is, was) {
				t.Errorf("%s, the accounts at %v are %v, and were %v", when, at, is, was)
			}
		}
		logged, extra := b.logged(since), 0
		for v, keys := range logged {
			if want[v] == 0 && keys == 3 {
				extra++
			} else if keys != want[v] {
				t.Errorf("%s, the log has %d changes at %v, want %d", when, keys, v, want[v])
			}
		}
		if len(logged) != len(want)+extra || extra > unknown {
			t.Errorf("%s, the log has %d writes, want %d and up to %d more", when, len(logged), len(want), unknown)
		}
	}
	check("at first")
	decisions, _, err := b.source().Changes(t.Context(),
		asof.Query{Prefix: record.DecisionPrefix, From: since, To: asof.Never, Most: 1000})
	for _, l := range decisions {
		id, _ := record.TransactionOf(l.Key)
		err = errors.Join(err, healthy.Finish(t.Context(), id))
	}
	if err != nil {
		t.Fatal(err)
	}
	check("once the decisions are deleted")
	time.Sleep(5 * time.Minute)
	id, _ := record.TransactionOf(decisions[0].Key)
	if verdict, _, err := healthy.Outcome(t.Context(), id); verdict != record.Forgotten {
		t.Fatalf("the verdict of %v is still %v: %v", id, verdict, err)
	}
	check("once their tombstones are collected")
}
