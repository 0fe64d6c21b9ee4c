package snapshots

import (
	"errors"
	"sync/atomic"
	"testing"

	"ringkv/integration/model/runner"
)

// A rule is one safeguard of the protocol, which a history can be played without.
type rule string

const (
	feedAfterSnapshot      rule = "a node reads its feed after it has taken the snapshot"
	feedNamesBatch         rule = "the feed names the batch that is being stored"
	lostFeedIsChange       rule = "a restart or an overflow changes all slots"
	holdIsChange           rule = "a slot whose state has changed since the cursor counts as changed"
	cursorFromBeforePass   rule = "a pass sends only cursors that had arrived when it began"
	snapshotHasID          rule = "a snapshot is read by its own ID, and not by the number of its pass"
	changedDoesNotCount    rule = "a node doesn't count for the slots that have changed"
	changedIsNotUsed       rule = "a node sends no slot that has changed"
	onlyInSyncAgree        rule = "only nodes that are in sync are a quorum"
	digestsAgree           rule = "a slot is agreed only among equal digests"
	pendingIsUnsettled     rule = "a slot with a pending record isn't agreed"
	intentIsUnsettled      rule = "a slot with an intent isn't agreed"
	readReachesVersions    rule = "the read of a disputed key reaches the newest version in the snapshots"
	readReachesBallots     rule = "the read of a disputed key reaches the open ballots in the snapshots"
	damagedDoesNotCount    rule = "a disputed key needs a quorum of undamaged records"
	passAfterReads         rule = "another pass follows the reads"
	overlayReplaces        rule = "a disputed key comes from the overlay"
	overlayOnlyForDisputed rule = "no other key comes from the overlay"
	mergeLosesFew          rule = "a merged slot loses fewer nodes than a quorum"
)

// A scene is a kind of history.
type scene int

const (
	mixed      scene = iota
	stragglers       // most keys have a write or an intent on one replica, which reaches another during the lists
	moving           // a slot with such a write moves
	faulty           // nodes restart often
	scenes
)

// length is the time within which most requests of a history begin.
const length = 6 * timeout

var seeds = runner.New(1500, int(scenes))

// A milestone is something that the lists of a test have to reach, or else it has checked too little.
type milestone int

const (
	listsEnded milestone = iota
	agreedKeys
	mergedKeys
	overlaidKeys
	keysOfMovingSlots
	keysAfterLoss
	milestones
)

// A tally counts the milestones of many histories.
type tally [milestones]atomic.Int64

func (t *tally) note(m milestone) { t[m].Add(1) }

func (t *tally) noteSlot(p plan, lost nodeSet) {
	if p.isAgreed {
		t.note(agreedKeys)
	} else {
		t.note(mergedKeys)
	}
	if len(p.sets) > 1 {
		t.note(keysOfMovingSlots)
	}
	if lost != 0 {
		t.note(keysAfterLoss)
	}
}

// addCluster places the slots on some nodes. A key may have no value, and one replica may have missed its last write.
func (w *world) addCluster(nodes int) {
	w.addNodes(nodes)
	for slot := range slots {
		var set nodeSet
		for _, n := range w.members(w.allNodes())[:3] {
			set |= n.bit()
			n.holds[slot].isWhole = true
		}
		w.replicas[slot] = []nodeSet{set}
	}
	for key := range keys {
		if w.oneIn(5) {
			continue
		}
		w.initial[key] = w.newID()
		for _, n := range w.members(w.replicas[slotOf(key)][0])[:min(3, 2+w.IntN(3))] {
			n.records[key] = record{version: 1, value: w.initial[key]}
		}
	}
}

func (w *world) addClients(s scene) {
	for range 2 {
		w.start(w.IntN(timeout), func(g *gateway) {
			g.slow = nodeSet(w.IntN(1<<maxNodes) & w.IntN(1<<maxNodes))
			if s == moving && w.oneIn(2) {
				g.slow = ^w.replicas[movingSlot][0]
			}
			for g.now < length {
				g.list()
			}
		})
	}
	if s != mixed {
		for key := range keys {
			other := (key + 1 + w.IntN(keys-1)) % keys
			switch {
			case (s == moving && slotOf(key) != movingSlot) || w.oneIn(5):
				w.postpone(key, length, func() { w.start(0, func(g *gateway) { g.put(key) }) })
			case s == stragglers && w.oneIn(3):
				w.start(0, func(g *gateway) { g.transact(other, key) })
			default:
				w.start(0, func(g *gateway) { g.putOnMinority(key) })
			}
		}
	}
	writers := map[scene]int{mixed: 2, stragglers: w.IntN(2), moving: w.IntN(2), faulty: w.IntN(3)}[s]
	favorite := w.IntN(kindsOfWork)
	for range writers {
		w.start(w.IntN(length/2), func(g *gateway) { g.work(favorite) })
	}
}

func (w *world) addFaults(s scene) {
	if w.oneIn(3) {
		w.start(w.IntN(length/2), (*gateway).runAntiEntropy)
	}
	moves := len(w.nodes) > 3 && (s == moving || w.oneIn(4))
	isDamaged := w.oneIn(3)
	if moves {
		w.start(w.IntN(timeout), (*gateway).move)
	}
	if isDamaged {
		w.after(w.IntN(timeout), func() { w.damageNewest(w.IntN(keys)) })
	}
	if !moves && !isDamaged && s != faulty && w.oneIn(4) {
		w.after(w.IntN(length), func() { // for good
			w.nodes[0].restart()
			w.nodes[0].isDown = true
		})
		return
	}
	for range map[scene]int{mixed: 1, faulty: 8}[s] {
		n := w.nodes[w.IntN(len(w.nodes))]
		if w.oneIn(2) {
			w.postpone(anyKey, w.IntN(length), n.overflowFeed)
		} else {
			w.after(w.IntN(length), func() { n.crash(w.delay(2)) })
		}
	}
}

func play(seed int, without rule, log runner.Log, reached *tally) error {
	w := newWorld(seed, without, log, reached)
	s := scene(seed % int(scenes))
	if s == moving {
		w.addCluster(4 + w.IntN(2))
	} else {
		w.addCluster(3 + w.IntN(2)*w.IntN(3))
	}
	w.addClients(s)
	w.addFaults(s)
	w.run()

	w.isCalm = true
	hasEnded := false
	w.start(0, func(g *gateway) {
		if sets := w.replicas[movingSlot]; len(sets) > 1 {
			for _, n := range w.members(sets[1]) {
				g.catchUp(n)
			}
			g.sleep(timeout)
		}
		hasEnded = g.list()
	})
	w.run()
	switch {
	case !w.isLinearizable():
		return errors.New("the requests aren't linearizable")
	case !hasEnded && without == "":
		return errors.New("a list fails although all other requests have ended")
	}
	return nil
}

func TestHistories(t *testing.T) {
	var reached tally
	all := seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error { return play(seed, "", log, &reached) }
	})
	for m, name := range [milestones]string{"lists", "keys of agreed slots", "keys of merged slots", "keys from the overlay",
		"keys of moving slots", "keys after the loss of a node"} {
		count := reached[m].Load()
		t.Logf("%d %s", count, name)
		if all && count < int64(seeds.Runs/50) {
			t.Errorf("%d histories have only %d %s", seeds.Runs, count, name)
		}
	}
}

func TestRules(t *testing.T) {
	for without, seed := range map[rule]int{
		feedAfterSnapshot:      3325,
		lostFeedIsChange:       2591,
		snapshotHasID:          350,
		changedDoesNotCount:    19,
		changedIsNotUsed:       25,
		onlyInSyncAgree:        88,
		digestsAgree:           0,
		pendingIsUnsettled:     12,
		intentIsUnsettled:      904,
		readReachesBallots:     2840,
		damagedDoesNotCount:    1265,
		passAfterReads:         7,
		overlayReplaces:        555,
		overlayOnlyForDisputed: 1,
		mergeLosesFew:          14,
	} {
		t.Run(string(without), func(t *testing.T) {
			seeds.Needed(t, seed, func(seed int) error { return play(seed, without, nil, new(tally)) },
				func(seed int) error { return play(seed, "", nil, new(tally)) })
		})
	}
}
