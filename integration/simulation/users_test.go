package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/watch"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// use lets one user read and write until done is closed: in bursts when something happens, and now
// and then by itself.
func (w *world) use(user int, done <-chan struct{}) {
	rng := w.random(fmt.Sprint("user ", user))
	for n := 0; ; {
		stirred := w.stirred()
		burst := 1
		select {
		case <-done:
			return
		case <-stirred:
			if rng.IntN(2) == 0 {
				continue
			}
			burst = 1 + rng.IntN(7)
			linger(rng, 2*time.Millisecond, 50*time.Millisecond, 500*time.Millisecond)
		case <-time.After(exponential(rng, 3*time.Second)):
		}
		key := w.hot()
		for ; burst > 0; burst-- {
			if rng.IntN(4) == 0 {
				key = w.plan.keys[rng.IntN(len(w.plan.keys))]
			}
			w.operate(rng, user, n, key)
			n++
			time.Sleep(exponential(rng, w.plan.pace))
		}
	}
}

// take uses up one operation on key, if there is one left.
func (w *world) take(key string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.flying[key] >= mostFlying {
		return false
	}
	w.left[key]--
	return w.left[key] >= 0
}

const (
	// unknownCost is how many operations one with an unknown outcome counts for. Each such
	// operation doubles the orders that the judge has to try.
	unknownCost = 12
	mostFlying  = 5 // operations under way on one key, for the same reason
)

// fly notes that one more operation on key is under way.
func (w *world) fly(key string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.flying[key]++
}

// land notes that one has ended.
func (w *world) land(key string, outcome oracle.Outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.flying[key]--
	if outcome == oracle.Unknown {
		w.left[key] -= unknownCost
	}
}

// hot returns the key that everybody is at now.
func (w *world) hot() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.plan.keys[w.stirs%len(w.plan.keys)]
}

// operate does one operation on key through some machine.
func (w *world) operate(rng *rand.Rand, user, n int, key string) {
	w.operateThrough(w.target(rng), rng, user, n, key)
}

func (w *world) operateThrough(t *target, rng *rand.Rand, user, n int, key string) {
	if w.locks != nil {
		w.locks.operate(t, rng, user, key)
		return
	}
	if w.bank != nil {
		w.bank.operate(t, rng)
		return
	}
	what := rng.IntN(20)
	mix := w.plan.mix
	if t == nil || !w.take(key) {
		return
	}
	switch {
	case what < mix.deletes:
		w.remove(t, user, key)
	case what < mix.deletes+mix.swaps:
		if n%3 == 0 && w.swapInBatch(t, rng, key) {
			return
		}
		w.swap(t, user, key, oracle.MakeValue(key, user, n, 0))
	case what < mix.deletes+mix.swaps+mix.puts:
		w.put(t, user, key, oracle.MakeValue(key, user, n, 0))
	case rng.IntN(4) == 0:
		w.list(t, user, key, 1+rng.IntN(len(w.plan.keys)), pick(rng, paged, paged, cached, separated, ofSnapshot))
	default:
		w.get(t, user, key)
	}
}

// A target is a process that coordinates operations.
type target struct {
	by      *process
	co      *coordinator.Coordinator
	changes *watch.Watcher      // nil for a node
	past    historyquery.Source // nil for a node
	api     http.Handler        // nil for a node
}

// target returns a gateway, or now and then a node; nil if that is down. The last gateway is left
// to comeLate.
func (w *world) target(rng *rand.Rand) *target {
	g, n := w.gateways[rng.IntN(len(w.gateways)-1)], w.nodes[rng.IntN(len(w.nodes))]
	if rng.IntN(4) > 0 {
		return g.target()
	}
	return n.target()
}

func (g *gateway) target() *target {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running == nil || g.co == nil || g.shunned.Load() ||
		g.source.Contested() != nil { // its routes refuse then, and users also call the coordinator directly
		return nil
	}
	return &target{g.running, g.co, g.changes, g.past, g.api}
}

func (n *node) target() *target {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running == nil || n.parts == nil || n.shunned.Load() {
		return nil
	}
	return &target{n.running, n.parts.co, nil, nil, nil}
}

func (w *world) put(t *target, user int, key, value string) {
	op := w.begin(t, user, oracle.Put, key, value)
	v, err := t.co.Put(t.by.ctx, record.Record{Key: key, Value: []byte(value)})
	w.end(t, op, err, oracle.Answer{Version: v.String()})
}

// replace is the write without a condition that a gateway makes for its clients.
func (w *world) replace(t *target, user int, key, value string) {
	op := w.begin(t, user, oracle.Put, key, value)
	v, err := t.co.Replace(t.by.ctx, record.Record{Key: key, Value: []byte(value)}, func(record.Record) bool { return false })
	w.end(t, op, err, oracle.Answer{Version: v.String()})
}

// swap replaces what it has just read, if that is still there. The read is no part of the history.
func (w *world) swap(t *target, user int, key, value string) {
	if seen, err := t.co.Get(t.by.ctx, key, coordinator.ReadOptions{}); err == nil {
		w.swapSeen(t, user, key, value, seen)
	}
}

// swapSeen replaces the record that a user has read, if that is still there.
func (w *world) swapSeen(t *target, user int, key, value string, seen record.Record) {
	known := seen.Known()
	text := fmt.Sprintf("user %d: %v %s %s in place of %v", user, oracle.Cas, key, value, known)
	w.trace.note(t.by.m.name, "%s", text)
	w.fly(key)
	begun := w.history.BeginCas(user, key, value, string(seen.Value), !seen.Exists())
	op := running{begun, key, text}
	rec := record.Record{Key: key, Value: []byte(value)}
	v, err := t.co.PutIf(t.by.ctx, rec, func(present record.Record) bool {
		if !seen.Exists() {
			return !present.Exists()
		}
		return present.Exists() && present.Known() == known
	})
	if errors.Is(err, coordinator.ErrPreconditionFailed) {
		w.end(t, op, nil, oracle.Answer{})
		return
	}
	w.end(t, op, err, oracle.Answer{Found: true, Version: v.String()})
}

func (w *world) remove(t *target, user int, key string) {
	op := w.begin(t, user, oracle.Delete, key, "")
	v, deleted, err := t.co.Delete(t.by.ctx, key)
	a := oracle.Answer{Version: v.String()}
	if !deleted { // it may be the version of an earlier deletion
		a.Version = ""
	}
	w.end(t, op, err, a)
}

func (w *world) get(t *target, user int, key string) {
	op := w.begin(t, user, oracle.Get, key, "")
	rec, err := t.co.Get(t.by.ctx, key, coordinator.ReadOptions{})
	w.end(t, op, err, answerOf(rec))
}

func answerOf(rec record.Record) oracle.Answer {
	a := oracle.Answer{Value: string(rec.Value), Found: rec.Exists()}
	if !rec.Version.IsZero() {
		a.Version = rec.Known().String()
	}
	return a
}

// A running operation, and what the trace says of it.
type running struct {
	oracle.Running
	key, text string
}

func (w *world) begin(t *target, user int, kind oracle.Kind, key, value string) running {
	text := fmt.Sprintf("user %d: %v %s %s", user, kind, key, value)
	w.trace.note(t.by.m.name, "%s", text)
	w.fly(key)
	return running{w.history.Begin(user, kind, key, value), key, text}
}

// end notes what came of an operation, once its machine can say so.
func (w *world) end(t *target, op running, err error, a oracle.Answer) {
	if !w.awaitAwake(t) {
		err = errors.New("the process died")
	}
	var e *coordinator.Error
	outcome := oracle.OK
	switch {
	case err == nil:
	case errors.As(err, &e) && e.NoEffect:
		outcome, a = oracle.Failed, oracle.Answer{Detail: err.Error()}
	default:
		outcome, a = oracle.Unknown, oracle.Answer{Detail: err.Error()}
	}
	w.land(op.key, outcome)
	w.trace.note(t.by.m.name, "%s: %v, %q %v %s %s",
		op.text, outcome, a.Value, a.Found, a.Version, a.Detail)
	op.End(outcome, a)
}

// awaitAwake waits while the target's machine is paused, and reports whether the process lived on.
func (w *world) awaitAwake(t *target) bool {
	woken := make(chan struct{})
	t.by.m.whenAwake(func() { close(woken) })
	<-woken
	return t.by.alive()
}

// sight notes what each node itself holds, as a read of a key that only this disk has. Its version
// must never go back.
func (w *world) sight() {
	for _, n := range w.nodes {
		parts := n.look()
		if parts == nil {
			continue
		}
		for _, key := range w.plan.keys {
			at := w.history.Now()
			rec, _, ok, err := parts.data.Local(key)
			if err != nil || !ok || rec.Version.IsZero() {
				continue
			}
			w.mu.Lock()
			w.sights = append(w.sights, oracle.Op{
				Key:  fmt.Sprintf("%s on disk %d.%d of %s", key, n.disks.Load(), n.eras, n.name),
				Kind: oracle.Get, Call: at, Return: w.history.Now(), Outcome: oracle.OK,
				Value: string(rec.Value), Found: rec.Exists(), Version: rec.Version.String(),
			})
			w.mu.Unlock()
		}
	}
}

// boundedContext is for what the judge asks.
func (w *world) boundedContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), 10*time.Second)
}

func slotOf(key string) int { return hashring.SlotOf(key) }
