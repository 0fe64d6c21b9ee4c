package model

import (
	"errors"
	"fmt"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
	"ringkv/node/replica"
)

// This file is about volatile promises, which the first round of a batch gets. They are only in memory, and reads don't
// know of them. That is safe as long as no read counts a record between the one that the batch has found and its
// ballot. Only worlds with batches have such promises: those here, in scripts_test.go and in leaps_test.go.

const (
	allPromise       rule = "a volatile promise counts only if all replicas have given it"
	promiseRejects   rule = "a volatile promise rejects lower versions"
	evictionFloors   rule = "an evicted promise raises the floor"
	horizonOnDisk    rule = "after a restart, all versions up to the horizon are rejected"
	epochFences      rule = "a new epoch raises the write fence to the highest volatile promise"
	epochFencesAll   rule = "after a restart, that is the horizon"
	unchangedChosen  rule = "a batch leaves a key unchanged only if its record is chosen"
	fallbackIsStored rule = "a prepare stores its ballot even if that is promised in memory"

	promiseInSync      rule = "only a replica that is in sync gives a volatile promise"
	failedStoreRefuses rule = "a replica whose store has failed gives none"
	handoffEnds        rule = "a replica that is in sync takes no more copies of its handoff"
	straysGetBallot    rule = "a handoff puts a stray record below a ballot"
	ballotsTravel      rule = "a repair keeps a record below its ballot, up to the write fence"
	floorHides         rule = "a node can't say that it never held a version up to its floor"
	recordTakesOver    rule = "a record that ends a volatile promise stores it as its ballot"
)

// promises is what a node remembers of its volatile promises.
type promises struct {
	entry   record.Version // k's promise: the node rejects everything below it
	floor   record.Version // the node rejects everything up to here
	highest record.Version // of all keys, including promises that have ended
}

// withPromises returns the state by which a request is judged.
func (n *node) withPromises(key replica.KeyState, q *request, w *world) replica.KeyState {
	if q.kind == read || (q.kind == writeBack && w.freeWriteBacks) || w.without == promiseRejects {
		return key
	}
	key.Ballot = later(key.Ballot, n.entry)
	key.Fence = later(key.Fence, n.floor)
	return key
}

// promiseInMemory answers the first round of a batch.
func (n *node) promiseInMemory(key replica.KeyState, ballot record.Version, w *world) status {
	isInSync := n.inSync == n.epoch || w.without == promiseInSync
	hasFailed := !n.unsynced.version.IsZero() && w.without != failedStoreRefuses
	if !isInSync || hasFailed || !replica.MayPromise(key, ballot) {
		return rejected
	}
	n.cover(ballot, w)
	n.entry = ballot
	return ok
}

// cover does what every volatile promise needs first. The horizon follows the ballot, and no clock of the node.
func (n *node) cover(ballot record.Version, w *world) {
	if ballot.After(n.horizon) {
		n.horizon = record.Version{HLC: ballot.HLC + w.rng.Uint64N(6), Writer: ballot.Writer}
	}
	n.highest = later(n.highest, ballot)
}

// evict forgets k's promise. The floor is the lowest that is safe: a replica's is the ballot itself, which also rejects
// that ballot's accept.
func (n *node) evict(w *world) {
	if !n.entry.IsZero() && w.without != evictionFloors {
		n.floor = later(n.floor, n.entry.Previous())
	}
	n.entry = record.Version{}
}

// evictAnother promises a ballot of any other key of the node, and evicts it. All keys share the floor, the highest
// promise and the horizon.
func (n *node) evictAnother(w *world) {
	ballot := record.Version{HLC: w.gateways[w.rng.IntN(3)].clock + 1}
	n.cover(ballot, w)
	n.floor = later(n.floor, ballot.Previous())
}

// takeOver ends k's promise when a version at or above it is stored, as a record or as a ballot.
func (n *node) takeOver(stored record.Version, w *world) {
	if n.entry.After(stored) {
		return
	}
	if w.without != recordTakesOver {
		n.ballot = later(n.ballot, n.entry)
	}
	n.entry = record.Version{}
}

// assumePromises is what a restart does: any ballot up to the horizon may have been promised.
func (n *node) assumePromises(w *world) {
	if w.without != horizonOnDisk {
		n.floor = n.horizon
	}
	if w.without != epochFencesAll {
		n.highest = n.horizon
	}
}

// markStray ends the handoff of k. A stray is a record above those of all nodes that were in sync in the base epoch. It
// may come from a former replica, which a batch hasn't asked. Below a ballot, no read counts it.
func (n *node) markStray(own disk, base int, w *world) {
	var known record.Version
	note := func(d disk) {
		if v, _ := d.seen(); d.inSync == base {
			known = later(known, v.version)
		}
	}
	note(own)
	for _, other := range n.answers {
		note(other)
	}
	held, _ := n.seen()
	if held.version.After(known) && n.fence.After(held.version) && w.without != straysGetBallot {
		n.ballot = later(n.ballot, n.fence)
	}
}

// repair copies the value of another replica, which had that ballot. A stray has to stay below a ballot. One up to the
// write fence is enough for that, and makes the node reject nothing more.
func (n *node) repair(v value, ballot record.Version, w *world) {
	if ballot.After(n.fence) {
		ballot = n.fence
	}
	own, _ := n.seen()
	isBelowBallot := v.version.After(own.version) && ballot.After(v.version)
	if isBelowBallot && w.batches && w.without != ballotsTravel {
		n.ballot = later(n.ballot, ballot)
	}
	n.merge(v, w)
}

// A gap lies between the record that a batch has found and its ballot, which only volatile promises protect.
type gap struct {
	found, ballot record.Version
	epoch         int
}

// checkGaps notes a value in a gap that a read may count. That is far more frequent than damage which clients see.
func (w *world) checkGaps(r reply, epoch int) {
	for _, g := range w.gaps {
		isInside := r.value.version.After(g.found) && g.ballot.After(r.value.version)
		if isInside && epoch >= g.epoch && r.accepted && r.value.text != "" {
			w.filledGap = fmt.Errorf("a read may count %+v, which lies in the gap %+v", r.value, g)
		}
	}
}

// beginBatch runs the first round of a batch. If that is enough to leave k unchanged, isRead is set. Otherwise the
// result is that of a prepare.
func (o *operation) beginBatch(ballot record.Version, f func(value) value) (before found, isRead bool, r result) {
	majority := o.replicas().majority()
	before, r = o.ask(request{kind: volatilePrepare, value: value{version: ballot}})
	if r != committed {
		return before, false, r
	}
	if f(before.value) == before.value {
		isChosen := before.accepted >= majority || (before.collected && !before.blocked)
		if isChosen || o.w.without == unchangedChosen {
			o.w.batched.reads++
			return before, true, committed
		}
	} else if len(before.values) == o.replicas().size() || o.w.without == allPromise {
		o.w.batched.inMemory++
		o.w.gaps = append(o.w.gaps, gap{before.value.version, ballot, o.epoch})
		return before, false, committed
	}
	o.w.batched.onDisk++
	before, r = o.ask(request{kind: prepare, value: value{version: ballot}})
	return before, false, r
}

// batchCounts says how the first rounds of batches have ended.
type batchCounts struct{ inMemory, onDisk, reads int }

// stepBatches may let something happen that only worlds with batches have, and reports whether it did.
func (w *world) stepBatches(n *node) bool {
	switch x := w.rng.IntN(100); {
	case !n.up:
		return false
	case x < 3:
		n.evict(w)
	case x < 4 && w.rng.IntN(4) == 0:
		n.evictAnother(w)
	case x < 12 && w.moves && w.sets[w.latest].has(n.id) && n.inSync != w.latest:
		// Batches need replicas that are in sync, so handoffs are quick.
		w.learn(n, w.latest)
		w.hear(n, set(w.rng.Uint32()|w.rng.Uint32()))
		if w.rng.IntN(4) > 0 {
			n.settle()
		}
	default:
		return false
	}
	return true
}

// hear lets a node ask others at once, and catch up if they are enough.
func (w *world) hear(n *node, others set) {
	for id := range w.nodes {
		if other := &w.nodes[id]; others.has(id) && other.up && other != n {
			m := message{node: id, request: &request{kind: handOver, epoch: n.epoch}}
			m.reply, _ = other.serve(m.request, w)
			w.handedOver(n, m)
		}
	}
	if w.sets[n.epoch].has(n.id) && (n.inSync != n.epoch || w.without == handoffEnds) {
		n.catchUp(w)
	}
}

// batchScenes are as many as scenes, since a search for a seed steps by that number.
var batchScenes = [len(scenes)]scene{
	{races: true},
	{races: true, stalls: true},
	{races: true, stalls: true, crashes: true},
	{races: true, restarts: true, crashes: true},
	{races: true, deletes: true, crashes: true},
	{races: true, moves: true, crashes: true},
	{moves: true, restarts: true, crashes: true},
	{moves: true, deletes: true, stalls: true, crashes: true},
}

func newBatchWorld(seed int, without rule, log runner.Log) *world {
	s := batchScenes[seed%len(batchScenes)]
	s.batches = true
	w := newWorld(seed, s)
	w.without, w.log = without, log
	w.anyDates = w.rng.IntN(4) == 0
	w.freeWriteBacks = w.rng.IntN(2) == 0
	w.dropsBallots = w.rng.IntN(4) == 0
	return w
}

func playBatches(seed int, without rule, log runner.Log) error {
	w := newBatchWorld(seed, without, log)
	w.run()
	if err := w.check(); err != nil || without != "" { // a rule is needed only if clients can tell
		return err
	}
	return w.filledGap
}

func TestHistoriesWithBatches(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error { return playBatches(seed, "", log) }
	})
}

func TestBatchesEndInEveryWay(t *testing.T) {
	t.Parallel()
	var total batchCounts
	for seed := range 1000 {
		w := newBatchWorld(seed, "", nil)
		w.run()
		if err := errors.Join(w.check(), w.filledGap); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		total.inMemory += w.batched.inMemory
		total.onDisk += w.batched.onDisk
		total.reads += w.batched.reads
	}
	t.Logf("%+v", total)
	if min(total.inMemory, total.onDisk, total.reads) < 20 {
		t.Errorf("first rounds have ended as %+v, want at least 20 of each", total)
	}
}

// TestRulesOfVolatilePromises is TestRules for worlds with batches. TestScriptsNeedTheirRules has the other rules.
func TestRulesOfVolatilePromises(t *testing.T) {
	inLeaps := func(seed int, without rule, log runner.Log) error { return playLeaps(seed, without, log).check() }
	for _, row := range []struct {
		rule rule
		play func(int, rule, runner.Log) error
		seed int
	}{
		{allPromise, inLeaps, 2791},
		{promiseRejects, inLeaps, 347},
		{evictionFloors, playBatches, 44490},
		{horizonOnDisk, inLeaps, 2249},
		{unchangedChosen, inLeaps, 28},
	} {
		t.Run(string(row.rule), func(t *testing.T) {
			t.Parallel()
			seeds.Needed(t, row.seed,
				func(seed int) error { return row.play(seed, row.rule, nil) },
				func(seed int) error { return row.play(seed, "", nil) })
		})
	}
}
