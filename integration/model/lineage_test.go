package model

import (
	"slices"
	"testing"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// This file is how a gateway finds out what became of a write that lost a race. lineage.Log and
// lineage.Resolve are the real ones.

// A trail is what a node has logged since its start.
type trail struct {
	forgotten record.Version  // what the node held at its start
	events    []lineage.Event // not yet in log, which is large and made only if somebody asks
	log       *lineage.Log
}

func (t *trail) note(e lineage.Event) { t.events = append(t.events, e) }

func (v value) asRecord() record.Record { return record.Record{Version: v.version, Derived: v.derived} }

func (v value) asParent() *lineage.Parent { return lineage.ParentOf(v.asRecord()) }

// report answers a trace, as node/replica does.
func (n *node) report(q *request, w *world) *lineage.Report {
	if n.log == nil {
		n.log = lineage.NewLog(n.forgotten)
	}
	for _, e := range n.events {
		n.log.Add(e)
	}
	n.events = n.events[:0]
	r := &lineage.Report{Floor: later(n.value.version, n.ballot)}
	r.Links, r.Complete = n.log.Since("", q.value.version, uint64(q.epoch))
	r.Complete = r.Complete && (n.epoch == q.epoch || w.without == logEpoch) &&
		(q.value.version.After(n.fence) || w.without == logFence)
	return r
}

// resolve finds out what became of a value that some replicas may hold and others have refused.
func (o *operation) resolve(q request) result {
	chosen, r := o.chooseAbove(q.value.version)
	if o.w.collisions && r == committed && chosen.collides(q.value.version) {
		chosen, r = o.chooseAbove(chosen.version.Reindexed())
	}
	sameKind := (chosen.text == "") == (q.value.text == "") || o.w.without == markIsNoWrite
	switch {
	case r != committed:
		return unknown
	case chosen.known() == q.value.version && sameKind:
		return committed
	case q.kind == write && chosen.known() == q.value.version.Reindexed():
		return committed
	case q.value.version.After(chosen.known()):
		return unseen
	}
	outcome, inTime := o.trace(q, chosen)
	if inTime {
		o.w.traced[outcome]++
	}
	return [...]result{lineage.Committed: committed, lineage.Rejected: unseen}[outcome]
}

// chooseAbove returns a value above floor that a majority has accepted. A read may find one.
func (o *operation) chooseAbove(floor record.Version) (value, result) {
	if o.w.rng.IntN(2) == 0 {
		f, r := o.ask(request{kind: read})
		accepted := f.accepted >= o.replicas().majority() || o.w.without == chosenFirst
		if r == unknown || (r == committed && accepted && f.value.version.After(floor)) {
			return f.value, r
		}
	}
	_, r := o.change(same)
	return o.chosen, r
}

// trace asks the replicas to which q was sent for their reports. It asks again while some are missing
// or haven't reached chosen.
func (o *operation) trace(q request, chosen value) (_ lineage.Outcome, inTime bool) {
	w := lineage.Write{Version: q.value.version, Plain: q.kind == write,
		AskedFirst: q.askedFirst || o.w.without == traceAsked, Replicas: o.w.sets[q.epoch].size()}
	lags := func(r lineage.Report) bool { return r.Complete && chosen.version.After(r.Floor) }
	for {
		o.sendIn(q.epoch, request{kind: trace, value: q.value})
		var reports []lineage.Report
		for len(reports) < w.Replicas || slices.ContainsFunc(reports, lags) {
			r, inTime := o.next()
			if !inTime {
				return lineage.Unknown, false
			} else if r.status == slow {
				break
			}
			reports = append(reports, *r.report)
			if outcome := lineage.Resolve(w, chosen.asRecord(), reports); outcome != lineage.Unknown {
				o.w.logf("%+v is %d, by %v and %+v", w, outcome, chosen, reports)
				return outcome, true
			}
		}
		if len(reports) == w.Replicas && !slices.ContainsFunc(reports, lags) {
			return lineage.Unknown, true
		}
	}
}

// TestOutcomesAreKnown plays histories in which messages are only late, and no tombstone is collected.
// Each compare-and-set must end with an answer.
func TestOutcomesAreKnown(t *testing.T) {
	t.Parallel()
	var traced [3]int
	for seed := range max(seeds.Runs/20, 1000) {
		w := newWorld(seed, scene{races: true, calm: true})
		w.run()
		open := func(c *client) bool {
			return c.noted.Kind == oracle.Cas && c.noted.Outcome == oracle.Unknown
		}
		for steps := 0; slices.ContainsFunc(w.clients, open); steps++ {
			if steps == 100_000 {
				t.Fatalf("seed %d: unknown outcome: %v", seed,
					w.clients[slices.IndexFunc(w.clients, open)].noted)
			}
			w.step()
		}
		if err := w.check(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for outcome, n := range w.traced {
			traced[outcome] += n
		}
	}
	if traced[lineage.Committed] == 0 || traced[lineage.Rejected] == 0 {
		t.Errorf("unknown, committed and rejected by reports: %v: too few races", traced)
	}
}
