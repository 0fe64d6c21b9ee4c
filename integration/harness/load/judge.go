package load

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

// A Promise is how available the cluster has to be while something is broken.
//
// The zero Promise is the one of the README, for any one node in trouble: one request in a thousand
// may fail, and no client waits longer than a second. Two things are added to that second: the
// longest wait before anything was broken, and all times when this machine stood still.
//
// A run that is too short for even one error may still have one lost race: the unknown outcome of a
// write that raced with another one. It may have no other error.
//
// In real time, only make timing asserts a Gap below 20 s. Other runs notice a request that waits for the node in
// trouble as an error, since gateways give up after 2 s.
type Promise struct {
	Errors float64       // share of operations that may fail, from 0 to 1; 0.001 if zero
	Gap    time.Duration // longest time that a client may go without an answer
	Copies int           // replicas that must hold each acknowledged write in the end; a quorum if zero
	Linear bool          // check each key for linearizability, as the workload Changing needs

	// OnlyRaces allows no error but lost races, which may happen whenever a replica restarts or a key
	// moves. Errors bounds how often, but a run that is too short for that share may have fewRaces.
	OnlyRaces bool

	Of func(key string) bool // which keys are judged; all if nil
}

const fewRaces = 2

// hang is the gap that no load on the machine explains.
const hang = 20 * time.Second

// Judge stops the load, and holds all promises against what its clients saw. Then it reads each key
// through each gateway, and asks each node for it. The cluster has to be whole again.
func (l *Load) Judge(t testing.TB, p Promise) {
	t.Helper()
	end := l.History.Now()
	l.Stop()
	p.Errors, p.Gap = cmp.Or(p.Errors, 0.001), cmp.Or(p.Gap, time.Second)
	if !inFakeTime(l.target) {
		p.Gap = tier.Limit(p.Gap, hang)
	}
	p.Copies = cmp.Or(p.Copies, l.target.Replicas()/2+1)
	ops, faults := l.judged(p), l.History.Faults()
	if len(faults) == 0 {
		t.Fatal("nothing was broken, so the run tells nothing")
	}
	first := faults[0].At
	calm := oracle.Measure(ops, 0, first)
	if acked := calm.Total - calm.Errors; acked < validAcked {
		t.Fatalf("%d operations were acknowledged before %q: the run tells nothing below %d",
			acked, faults[0].What, validAcked)
	}
	available := oracle.Measure(ops, first, end, l.watch.seen()...)
	t.Logf("before the fault: %v\nafter it: %v", calm, available)
	if available.Errors > 0 {
		t.Logf("the first error: %v", available.FirstErr)
	}
	unraced := oracle.Measure(oracle.WithoutLostRaces(ops), first, end, l.watch.seen()...)
	if p.OnlyRaces && unraced.Errors > 0 {
		t.Errorf("%d operations failed without a race, the first: %v", unraced.Errors, unraced.FirstErr)
	}
	share := p.allowedShare(available, unraced.Errors)
	held := l.readAll(t)
	ops = l.judged(p)
	for check, err := range map[string]error{
		"available": available.Check(share, p.Gap+calm.Gap),
		"register":  oracle.CheckRegister(ops),
		"versions":  oracle.CheckVersions(ops),
		"copies":    oracle.CheckCopies(ops, held, p.Copies),
	} {
		if err != nil {
			t.Errorf("%s: %v", check, err)
		}
	}
	if p.Linear {
		if err := oracle.CheckLinear(ops, time.Minute); err != nil {
			t.Errorf("linearizable: %v", err)
		}
	}
}

// allowedShare returns the share of a run's operations that may fail. unraced is how many of its errors aren't
// lost races.
func (p Promise) allowedShare(run oracle.Availability, unraced int) float64 {
	races := 1
	if p.OnlyRaces {
		races = fewRaces
	}
	if unraced == 0 && run.Errors <= races {
		return max(p.Errors, run.Share())
	}
	return p.Errors
}

// judged returns the operations on the keys that p is about.
func (l *Load) judged(p Promise) []oracle.Op {
	return slices.DeleteFunc(l.History.Ops(), func(op oracle.Op) bool {
		return p.Of != nil && !p.Of(op.Key)
	})
}

// readAll reads each key of the history through each gateway. The reads become a part of the
// history. It returns the values of each key that nodes hold themselves.
func (l *Load) readAll(t testing.TB) (held map[string][]string) {
	t.Helper()
	gateways := addresses(t, l.target, l.target.Gateways())
	nodes := addresses(t, l.target, l.target.Nodes())
	group, ctx := errgroup.WithContext(t.Context())
	group.SetLimit(Clients)
	held = map[string][]string{}
	var mu sync.Mutex // guards held
	for _, key := range l.Keys() {
		group.Go(func() error {
			for _, addr := range gateways {
				op := l.History.Begin(Clients, oracle.Get, key, "")
				r, err := readOne(ctx, l.client.Get, addr, key)
				if err != nil {
					return err
				}
				op.End(r.Verdict(oracle.Get))
			}
			for _, addr := range nodes {
				r, err := readOne(ctx, l.client.Local, addr, key)
				if err != nil {
					return err
				}
				if r.Status == 200 && !r.Deleted {
					mu.Lock()
					held[key] = append(held[key], r.Value)
					mu.Unlock()
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatalf("the cluster is whole again, and can't be read: %v", err)
	}
	return held
}

// readPatience is how long a key may take to be read once all is whole. A read that finds damage
// has it repaired, within 30 s.
const readPatience = 60 * time.Second

// readOne asks a gateway or a node for a key until it is answered.
func readOne(
	ctx context.Context, ask func(ctx context.Context, addr, key string) Reply, addr, key string,
) (Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, readPatience)
	defer cancel()
	for {
		r := ask(ctx, addr, key)
		if outcome, _ := r.Verdict(oracle.Get); outcome == oracle.OK {
			return r, nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return r, fmt.Errorf("read %q from %s within %v: %v", key, addr, readPatience, r)
		}
	}
}
