package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

const (
	expiringKeys = 3
	longestTTL   = 8 * time.Second
)

// expiringKey returns a key of one of the run's slots that has users of its own.
func (w *world) expiringKey(n int) string {
	for i := 0; ; i++ {
		if key := fmt.Sprintf("expiring%d-%d", n, i); w.trace.slots[slotOf(key)] {
			return key
		}
	}
}

// useExpiring lets a key expire again and again until done is closed, and reads it meanwhile. Its
// history is apart from that of other keys: nobody notes when a replica deletes something.
func (w *world) useExpiring(n int, done <-chan struct{}) {
	rng := w.random(fmt.Sprint("expiring ", n))
	key := w.expiringKey(n)
	for serial := 0; ; serial++ {
		value := oracle.MakeValue(key, n, serial, 0)
		if t := w.target(rng); t != nil {
			w.putExpiring(t, rng, key, value)
		}
		for range 4 + rng.IntN(8) {
			select {
			case <-done:
				return
			case <-time.After(exponential(rng, time.Second)):
			}
			if t := w.target(rng); t != nil && rng.IntN(4) == 0 {
				w.renew(t, rng, key, value)
			}
			for range 3 { // at once, through several machines
				if t := w.target(rng); t != nil {
					w.getExpiring(t, key)
				}
			}
		}
	}
}

func newExpiring(t *target, rng *rand.Rand, key, value string) record.Record {
	return record.Record{Key: key, Value: []byte(value), Expires: t.by.m.now().Add(between(rng, time.Second, longestTTL)).Unix()}
}

// renew puts off the expiry of a value if the key still has it. As in a PUT through Consul's API, the value keeps its index.
func (w *world) renew(t *target, rng *rand.Rand, key, value string) {
	rec, renews := newExpiring(t, rng, key, value), false
	op := oracle.Op{Kind: oracle.Rewrite, Key: key, Value: value, Found: true, Expires: rec.Expires, Call: w.history.Now()}
	_, after, err := t.co.Change(t.by.ctx, key, func(held record.Record) *record.Record {
		if renews = held.Exists() && string(held.Value) == value && held.Expires < rec.Expires; !renews {
			return nil
		}
		rec.Origin = held.Known()
		return &rec
	})
	e, _ := errors.AsType[*coordinator.Error](err)
	switch {
	case !w.awaitAwake(t):
	case err == nil && renews:
		op.Outcome, op.Version = oracle.OK, after.Version.String()
	case err == nil, e != nil && e.NoEffect:
		op.Outcome = oracle.Failed
	}
	op.Return = w.history.Now()
	w.trace.note(t.by.m.name, "expiring: %v: %v", op, err)
	w.writes.addRenewal(op)
}

func (w *world) putExpiring(t *target, rng *rand.Rand, key, value string) {
	rec := newExpiring(t, rng, key, value)
	op := w.beginExpiring(t, oracle.Put, key, value)
	v, err := t.co.Put(t.by.ctx, rec)
	w.end(t, op, err, oracle.Answer{Version: v.String()})
}

func (w *world) getExpiring(t *target, key string) (record.Record, error) {
	op := w.beginExpiring(t, oracle.Get, key, "")
	rec, err := t.co.Get(t.by.ctx, key, coordinator.ReadOptions{})
	w.end(t, op, err, answerOf(rec))
	return rec, err
}

func (w *world) beginExpiring(t *target, kind oracle.Kind, key, value string) running {
	text := fmt.Sprintf("expiring: %v %s %s", kind, key, value)
	w.trace.note(t.by.m.name, "%s", text)
	w.fly(key)
	return running{w.expiring.Begin(0, kind, key, value), key, text}
}

// concludeExpiring reads the keys once all must have expired. A put through a machine whose clock
// was an hour ahead has an hour more.
func (w *world) concludeExpiring() {
	if w.plan.locks || w.plan.bank { // such a run has no keys that expire
		return
	}
	late := w.plan.ahead + w.plan.skew + maxSkew
	time.Sleep(longestTTL + late)
	for _, g := range w.gateways {
		for n := range expiringKeys {
			key := w.expiringKey(n)
			rec, err := w.getExpiring(g.target(), key)
			expired := time.Unix(rec.Expires, 0).Before(time.Now().Add(-late))
			if err != nil || (rec.Exists() && expired) {
				w.fail("all is well again, and %s must have expired, but it holds %q until %v (%v)",
					key, rec.Value, time.Unix(rec.Expires, 0), err)
			}
		}
	}
}

// checkExpiring returns an error if a value came back that somebody had missed. Each may have been
// deleted at any time after its put.
func (w *world) checkExpiring() error {
	return recorded(w, oracle.CheckRegister)(slices.DeleteFunc(w.expiringOps(), w.ledger.lostSlotOf))
}

// expiringOps returns the operations on the keys that expire, and a delete of unknown outcome for each put.
func (w *world) expiringOps() []oracle.Op {
	ops := w.expiring.Ops()
	for _, op := range ops {
		if op.Kind == oracle.Put {
			ops = append(ops, oracle.Op{Kind: oracle.Delete, Key: op.Key, Call: op.Call,
				Return: oracle.Never})
		}
	}
	return ops
}
