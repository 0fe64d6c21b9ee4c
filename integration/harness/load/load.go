// Package load puts clients on a cluster while something is broken there, and judges what they saw.
//
//	l := load.Start(t, cluster, load.Steady, "g1", "g2") // clients read and write from now on
//	l.Fault("kill n1")                                   // noted, then done by the test
//	l.Continue(t, load.Rate)                             // some more requests
//	l.Judge(t, load.Promise{})                           // was anything lost, wrong or late?
//
// The clients speak plain HTTP, and note each operation in a history. Judge reads every key from
// every gateway and every node, and package oracle decides. A Target is processes, containers, or a
// cluster in fake time.
//
// vault.go has another workload, which needs no test: the requests of Vault's storage backend.
package load

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"ringkv/integration/harness/oracle"
)

// A Load is clients at work. Each sends its next request when it has the answer to the last,
// through the same gateway, and never repeats one.
type Load struct {
	History *oracle.History

	target  Target
	client  *Client
	prefix  string // of all keys: histories begin with every key absent
	work    Workload
	pace    *rate.Limiter
	cancel  context.CancelFunc
	running sync.WaitGroup
	watch   stallWatch
}

// A Target is a cluster: gateways that clients use, and nodes that hold what they wrote.
type Target interface {
	Gateways() []string                       // names
	Nodes() []string                          // names
	Address(t testing.TB, name string) string // host:port of a gateway or node, now
	Replicas() int                            // of each key
}

// inFakeTime reports whether a busy machine changes nothing for a target, which says so by having the method InFakeTime.
func inFakeTime(target Target) bool {
	_, is := target.(interface{ InFakeTime() })
	return is
}

// Start starts clients that use the gateways in turn. It returns when there is something to lose.
// Keys begin with the name of the test, which starts one load.
func Start(t testing.TB, target Target, work Workload, gateways ...string) *Load {
	t.Helper()
	addrs := addresses(t, target, gateways)
	ctx, cancel := context.WithCancel(t.Context())
	l := &Load{
		History: oracle.NewHistory(nil), target: target, client: NewClientOf(t, target),
		prefix: strings.ReplaceAll(t.Name(), "/", "_") + "/", work: work,
		pace: rate.NewLimiter(Rate, Clients), cancel: cancel,
	}
	for i := range Clients {
		l.running.Go(func() { l.run(ctx, i, addrs[i%len(addrs)]) })
	}
	l.running.Go(func() {
		beats := time.NewTicker(beat)
		defer beats.Stop()
		l.watch.run(ctx, beats.C, l.History.Now)
	})
	t.Cleanup(l.Stop)
	l.Continue(t, Rate)
	return l
}

func addresses(t testing.TB, target Target, names []string) (addrs []string) {
	t.Helper()
	for _, name := range names {
		addrs = append(addrs, target.Address(t, name))
	}
	return addrs
}

// Stop ends the load once each client has its last answer. To stop twice is no error.
func (l *Load) Stop() {
	l.cancel()
	l.running.Wait()
}

// Hurry sets the rate of all clients together, in operations a second.
func (l *Load) Hurry(perSecond int) { l.pace.SetLimit(rate.Limit(perSecond)) }

// Continue waits until n more operations have succeeded.
func (l *Load) Continue(t testing.TB, n int) {
	t.Helper()
	l.await(t, n, "succeeded", func(op oracle.Op) bool { return op.Outcome == oracle.OK })
}

// Pass waits until n more operations have ended, whatever their answer.
func (l *Load) Pass(t testing.TB, n int) {
	t.Helper()
	l.await(t, n, "ended", func(op oracle.Op) bool { return op.Return != oracle.Never })
}

func (l *Load) await(t testing.TB, n int, how string, counts func(oracle.Op) bool) {
	t.Helper()
	var failed oracle.Op // the last one
	count := func() (got int) {
		for _, op := range l.History.Ops() {
			if counts(op) {
				got++
			}
			if op.Outcome != oracle.OK && op.Return != oracle.Never {
				failed = op
			}
		}
		return got
	}
	want := count() + n
	Eventually(t, waitLimit, fmt.Sprintf("%d more operations have %s", n, how), func() error {
		if got := count(); got < want {
			return fmt.Errorf("%d are missing; the last that failed: %v", want-got, failed)
		}
		return nil
	})
}

// Keys returns the keys that were read or written so far, sorted.
func (l *Load) Keys() []string {
	keys := map[string]bool{}
	for _, op := range l.History.Ops() {
		keys[op.Key] = true
	}
	return slices.Sorted(maps.Keys(keys))
}

// Fault notes that something is about to be broken.
func (l *Load) Fault(format string, args ...any) oracle.Fault {
	return l.History.Fault(fmt.Sprintf(format, args...))
}

func (l *Load) run(ctx context.Context, client int, addr string) {
	seen := map[string]oracle.Answer{}
	for i := 0; l.pace.Wait(ctx) == nil; i++ {
		l.send(addr, client, i, l.work(client, i), seen)
	}
}

// send carries out one operation, and waits for its answer even if the load has ended. seen is what
// this client knows of each key. A compare-and-set expects that to be there still.
func (l *Load) send(addr string, client, i int, s Step, seen map[string]oracle.Answer) {
	ctx := context.Background()
	key, value := l.prefix+s.Key, ""
	if s.Kind == oracle.Put || s.Kind == oracle.Cas {
		value = oracle.MakeValue(key, client, i, valueSize)
	}
	var r Reply
	var running oracle.Running
	if s.Kind == oracle.Cas {
		wanted := seen[key]
		running = l.History.BeginCas(client, key, value, wanted.Value, !wanted.Found)
		r = l.client.PutIf(ctx, addr, key, value, wanted.Version)
	} else {
		running = l.History.Begin(client, s.Kind, key, value)
		switch s.Kind {
		case oracle.Put:
			r = l.client.Put(ctx, addr, key, value)
		case oracle.Get:
			r = l.client.Get(ctx, addr, key)
		default:
			r = l.client.Delete(ctx, addr, key)
		}
	}
	outcome, answer := r.Verdict(s.Kind)
	running.End(outcome, answer)
	switch {
	case outcome != oracle.OK || (s.Kind == oracle.Cas && !answer.Found):
	case s.Kind == oracle.Delete || (s.Kind == oracle.Get && !answer.Found):
		seen[key] = oracle.Answer{}
	case s.Kind == oracle.Get:
		seen[key] = answer
	default:
		seen[key] = oracle.Answer{Value: value, Found: true, Version: answer.Version}
	}
}
