package simulation

import (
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
		if t := w.target(rng); t != nil {
			w.putExpiring(t, rng, key, oracle.MakeValue(key, n, serial, 0))
		}
		for range 4 + rng.IntN(8) {
			select {
			case <-done:
				return
			case <-time.After(exponential(rng, time.Second)):
			}
			for range 3 { // at once, through several machines
				if t := w.target(rng); t != nil {
					w.getExpiring(t, key)
				}
			}
		}
	}
}

func (w *world) putExpiring(t *target, rng *rand.Rand, key, value string) {
	ttl := time.Second + time.Duration(rng.Int64N(int64(longestTTL-time.Second)))
	rec := record.Record{Key: key, Value: []byte(value), Expires: t.by.m.now().Add(ttl).Unix()}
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
			if err != nil || rec.Exists() && expired {
				w.fail("all is well again, and %s must have expired, but it holds %q until %v (%v)",
					key, rec.Value, time.Unix(rec.Expires, 0), err)
			}
		}
	}
}

// checkExpiring returns an error if a value came back that somebody had missed. Each may have been
// deleted at any time after its put.
func (w *world) checkExpiring() error {
	lost := func(op oracle.Op) bool {
		return slices.ContainsFunc(w.ledger.losses, func(loss oracle.Op) bool {
			return slotOf(loss.Key) == slotOf(op.Key)
		})
	}
	ops := slices.DeleteFunc(w.expiring.Ops(), lost)
	for _, op := range ops {
		if op.Kind == oracle.Put {
			ops = append(ops, oracle.Op{Kind: oracle.Delete, Key: op.Key, Call: op.Call,
				Return: oracle.Never})
		}
	}
	return recorded(w, oracle.CheckRegister)(ops)
}
