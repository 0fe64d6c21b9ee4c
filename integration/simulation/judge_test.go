package simulation

import (
	"errors"
	"slices"
	"time"

	"ringkv/integration/harness/oracle"
)

// An outcome is what there is to judge once a run is over.
type outcome struct {
	ops  []oracle.Op
	used int64               // when all began to be written once more
	held map[string][]string // by key, the values of its replicas

	freed     int64        // when all locks had to be free
	judgeRace func() error // see race
}

// conclude reads and writes everything once more, and notes what there is to judge.
func (w *world) conclude() *outcome {
	w.readOnce()
	w.wantAllTold(5 * time.Second)
	used := w.history.Now()
	w.useOnce()
	w.wantAllTold(time.Second)
	w.sight()
	w.readAll()
	o := &outcome{ops: w.history.Ops(), used: used, held: w.heldByAll()}
	if w.locks != nil {
		o.freed = w.locks.conclude()
	} else if w.bank != nil {
		w.bank.conclude()
	} else {
		w.readLately()
	}
	o.judgeRace = w.race()
	w.concludeLogs()
	return o
}

// judge holds all promises against the history and the disks. The search for an order may take
// long, above all if there is none. So judge runs in real time, and tries the quick checks first.
func (w *world) judge(o *outcome) {
	intact := slices.DeleteFunc(slices.Clone(o.ops), func(op oracle.Op) bool {
		return w.ledger.lost(op.Key)
	})
	// What was done in the end holds for all keys. Only a write of unknown outcome may still come.
	last := slices.DeleteFunc(slices.Clone(o.ops), func(op oracle.Op) bool {
		late := op.Kind != oracle.Get && op.Outcome == oracle.Unknown
		return !late && (op.Client != users || op.Call < o.used)
	})
	for _, check := range []struct {
		what string
		err  error
	}{
		{"versions", w.checkVersions(w.deletions.withoutVersions(o.ops))},
		{"stored versions", recorded(w, oracle.CheckVersions)(w.sights)},
		{"values", recorded(w, oracle.CheckValues)(o.ops)},
		{"copies", recorded(w, oracle.CheckCopies)(last, o.held, max(replicas, w.plan.growth.replicas)/2+1)},
		{"a register", recorded(w, oracle.CheckRegister)(intact)},
		{"a register after any loss", recorded(w, oracle.CheckRegister)(last)},
		{"expired", w.checkExpiring()},
		{"history", w.checkHistory()},
		{"indexes", w.checkCreateIndexes()},
		{"a race in the healed cluster", o.judgeRace()},
	} {
		if check.err != nil {
			w.fail("%s: %v", check.what, check.err)
		}
	}
	if w.locks != nil {
		w.locks.judge(o.freed)
	}
	if w.bank != nil {
		w.bank.judge()
	}
	if len(w.failures) > 0 {
		return
	}
	few := slices.DeleteFunc(slices.Concat(o.ops, w.ledger.losses), func(op oracle.Op) bool {
		return op.Client >= firstWaiter
	})
	if err := recorded(w, oracle.CheckLinear)(few, 5*time.Minute); err != nil {
		w.fail("linearizable: %v", err)
	}
}

// checkVersions is oracle.CheckVersions, except for what users did with a key after its loss.
// Nobody can be sure to write a newer version than a lost one.
func (w *world) checkVersions(ops []oracle.Op) error {
	lost := map[string]int64{}
	for _, loss := range w.ledger.losses {
		if at, known := lost[loss.Key]; !known || loss.Call < at {
			lost[loss.Key] = loss.Call
		}
	}
	var before, after []oracle.Op
	for _, op := range ops {
		switch at, known := lost[op.Key]; {
		case !known || op.Return < at:
			before = append(before, op)
		case op.Client == users:
			after = append(after, op)
		}
	}
	return errors.Join(recorded(w, oracle.CheckVersions)(before), recorded(w, oracle.CheckVersions)(after))
}

// checkCreateIndexes judges the indexes that clients of Consul's API have read.
func (w *world) checkCreateIndexes() error {
	var reads []oracle.IndexRead
	for _, b := range w.books {
		reads = append(reads, b.shown...)
	}
	return recorded(w, oracle.CheckCreateIndexes)(w.allWrites(), reads)
}

// readOnce reads every key through every gateway. Nobody has written since the faults ended, and
// nothing may be missing.
func (w *world) readOnce() {
	for _, g := range w.gateways {
		for _, key := range w.plan.keys {
			w.get(g.target(), users, key)
		}
		w.list(g.target(), users, "", len(w.plan.keys)-1, paged)
	}
}

// useOnce writes and reads every key through every gateway: all is well again, so that must work.
func (w *world) useOnce() {
	for i, g := range w.gateways {
		for _, key := range w.plan.keys {
			t := g.target()
			w.put(t, users, key, oracle.MakeValue(key, users, i, 0))
			w.get(t, users, key)
		}
	}
}

// readAll reads every key through every gateway: each must see what was written last.
func (w *world) readAll() {
	for _, g := range w.gateways {
		for _, key := range w.plan.keys {
			w.get(g.target(), users, key)
		}
	}
	for _, op := range w.history.Ops() {
		if op.Client == users && op.Outcome != oracle.OK {
			w.fail("all is well again, but %v", op)
		}
	}
}

// heldByAll returns the values of each key that its replicas themselves hold.
func (w *world) heldByAll() (held map[string][]string) {
	held = map[string][]string{}
	view := w.gateways[0].source.View()
	for _, key := range w.plan.keys {
		for _, o := range view.Replicas(slotOf(key)) {
			parts := w.node(o.ID).look()
			if parts == nil {
				continue
			}
			rec, _, ok, err := parts.data.Local(key)
			if err != nil {
				w.fail("%s can't read %s from its disk: %v", o.ID, key, err)
				continue
			}
			if ok && rec.Exists() {
				held[key] = append(held[key], string(rec.Value))
			}
		}
	}
	return held
}

// outcomes counts the operations.
func (w *world) outcomes() (ok, unknown, failed int) {
	for _, op := range w.history.Ops() {
		switch op.Outcome {
		case oracle.OK:
			ok++
		case oracle.Failed:
			failed++
		default:
			unknown++
		}
	}
	return ok, unknown, failed
}
