package transactions

import (
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

var seeds = runner.New(100_000, len(scenes))

// TestHistories plays the protocol as it is. With -v it prints how many histories reach each state.
func TestHistories(t *testing.T) {
	tier.CI(t)
	var worlds []*world
	if !seeds.Histories(t, func() runner.Play {
		w := newWorld()
		t.Cleanup(w.close)
		worlds = append(worlds, w)
		return func(seed int, log runner.Log) error { return w.play(seed, allRules, log) }
	}) {
		return
	}
	for s := range numStates {
		n := 0
		for _, w := range worlds {
			n += w.reached[s]
		}
		if t.Logf("%9d  %s", n, stateNames[s]); n == 0 && seeds.Runs >= 50_000 {
			t.Errorf("no history has reached this state: %s", stateNames[s])
		}
	}
}

// A gateway in a far zone dates ballots, writes and transactions ahead. No date tears a transaction.
func TestHistoriesWithArbitraryDates(t *testing.T) {
	tier.CI(t)
	seeds.Histories(t, func() runner.Play {
		w := newWorld()
		w.anyDates = true
		t.Cleanup(w.close)
		return func(seed int, log runner.Log) error { return w.play(seed, allRules, log) }
	})
}

// A rule of the protocol can be left out.
type rule int

const (
	allRules rule = iota // leaves out none

	intentStops
	pendingStops
	listResolves
	deleteResolves

	intentsFirst
	unchangedAccepted
	adjacentBallot
	decisionFollows
	decisionAtCommitVersion
	valuesAtCommitVersion

	abortTakesBallot
	verdictOfQuorum
	doubtTakesBallot
	forgottenIsNotAborted
	forgottenIsNotCommitted
	discardLast
	finishSettles

	collectionStops
	stopsAfterFence
	watermarkIsNoRecord

	treeTwice
	treeTombstones
	passesAreRecent
	treeGrows
	listAgain
	listTombstones
	listCached
)

// TestRules leaves out one rule at a time. Some history must show the damage. Each row has the seed of
// one. If a change of the model has made that harmless, further seeds of its scene are searched.
func TestRules(t *testing.T) {
	w := newWorld()
	defer w.close()
	for _, row := range []struct {
		rule rule
		seed int
		text string
	}{
		{intentStops, 245, "no read passes an intent"},
		{pendingStops, 32, "no read passes a pending record"},
		{listResolves, 37, "nor does a list"},
		{deleteResolves, 3506, "nor does a DELETE that finds no value"},
		{intentsFirst, 109, "all intents stand before the first record is pending"},
		{unchangedAccepted, 204, "unchanged keys are accepted before the decision"},
		{adjacentBallot, 22, "no version lies between the ballot and the commit version"},
		{decisionFollows, 6, "the decision follows all pending records"},
		{decisionAtCommitVersion, 22, "the decision is written under the commit version only"},
		{valuesAtCommitVersion, 32, "so are the new values, which therefore replace no later write"},
		{abortTakesBallot, 22, "to abort takes a ballot on the decision"},
		{verdictOfQuorum, 6809, "a verdict counts once a quorum has accepted it"},
		{doubtTakesBallot, 32, "a gateway in doubt about its decision takes a ballot before it rolls back"},
		{forgottenIsNotAborted, 12035, "it doesn't take a collected decision for aborted"},
		{forgottenIsNotCommitted, 4196, "nor for committed"},
		{discardLast, 33, "a gateway deletes its decision only after all new values"},
		{finishSettles, 1342, "a node settles all keys before it deletes a decision"},
		{collectionStops, 662, "collection stops at a pending tombstone"},
		{stopsAfterFence, 122275, "it looks for those after the fence"},
		{watermarkIsNoRecord, 82648, "a watermark at the ballot doesn't count as the pending tombstone"},
		{treeTwice, 84, "a tree is read until two passes are equal"},
		{treeTombstones, 42012, "in their tombstones, too"},
		{passesAreRecent, 911, "and take less time than a tombstone is kept"},
		{treeGrows, 32, "delete-tree begins again if the tree has a new key"},
		{listAgain, 53, "a list is repeated until its ordered records stay the same"},
		{listTombstones, 781, "also for an ordered tombstone"},
		{listCached, 4349, "also if the cached folder lacks that key"},
	} {
		t.Run(row.text, func(t *testing.T) {
			seeds.Needed(t, row.seed,
				func(seed int) error { return w.play(seed, row.rule, nil) },
				func(seed int) error { return w.play(seed, allRules, nil) })
		})
	}
}
