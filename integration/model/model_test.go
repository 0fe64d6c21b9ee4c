package model

import (
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

var seeds = runner.New(20_000, len(scenes))

// TestHistories plays the protocol as it is.
func TestHistories(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error { return play(seed, "", log) }
	})
}

// A gateway in a far zone dates ballots and writes ahead. No date makes a history wrong, although nobody here waits
// for one, and gateways give up at any step.
func TestHistoriesWithArbitraryDates(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error { return playWithAnyDates(seed, "", log) }
	})
}

// A ballot that is dated ahead lies above the fence of a collection, and may bring back what its prepare has found.
func TestABallotOutlastsACollection(t *testing.T) {
	t.Parallel()
	seeds.Needed(t, 14807,
		func(seed int) error { return playWithAnyDates(seed, ballotOutlasts, nil) },
		func(seed int) error { return playWithAnyDates(seed, "", nil) })
}

func playWithAnyDates(seed int, without rule, log runner.Log) error {
	w := newWorld(seed, scenes[seed%len(scenes)])
	w.anyDates, w.without, w.log = true, without, log
	w.run()
	return w.check()
}

// A rule of the protocol can be left out.
type rule string

const (
	catchUp        rule = "a node catches up on k before it answers in a new epoch"
	hearMajorities rule = "it hears a majority of every earlier replica set first"
	foundersOnly   rule = "only the replicas of epoch 0 begin in sync"
	newDiskNewNode rule = "a node with a new disk is a new node"
	leaveLast      rule = "a node keeps its copy until all new replicas are in sync"
	readAccepted   rule = "a read returns only what a majority has accepted"
	askedFirst     rule = "a write counts as just before a newer one only if it asked first"
	keepVersion    rule = "a refused write is tried again only if no client can have seen it"
	ballotsHide    rule = "a node with a later ballot can't say that it never held a version"
	restartsForget rule = "nor can one that has forgotten what it held"
	ballotsOnDisk  rule = "a promised ballot survives a restart"
	reservedCounts rule = "after a restart, the reserved ballots count as promised"
	copiesUnproven rule = "below a ballot, a copy from another node doesn't count as accepted"
	acceptMismatch rule = "a compare-and-set that fails stores again what it found"
	fenceFirst     rule = "all replicas refuse old writes before any forgets a tombstone"
	allHoldTheSame rule = "all replicas hold the same before any forgets a tombstone"
	ballotOutlasts rule = "below a ballot, a forgotten tombstone doesn't settle a read"

	sameIndexRefused rule = "a write doesn't count as just before a value that has its index"

	chosenFirst   rule = "the lineage of a write is traced from a record that a majority has accepted"
	logRestarts   rule = "a report is incomplete after a restart"
	logFence      rule = "a report is incomplete at or below the write fence"
	logEpoch      rule = "a report is incomplete in another epoch"
	linksUnproven rule = "below a ballot, a copy isn't reported as accepted"
	traceAsked    rule = "a write is traced to just before a newer one only if it asked first"
	markIsNoWrite rule = "a watermark at the version of a write is not that write"
)

// TestRules leaves out one rule at a time. Some history must show the damage. Each row has the seed of
// one. If a change of the model has made that harmless, further seeds of its scene are searched.
func TestRules(t *testing.T) {
	tier.CI(t)
	for _, row := range []struct {
		rule rule
		seed int
	}{
		{catchUp, 664},
		{hearMajorities, 15981},
		{foundersOnly, 293},
		{newDiskNewNode, 10296},
		{leaveLast, 9405},
		{readAccepted, 83},
		{askedFirst, 1147},
		{keepVersion, 227},
		{ballotsHide, 227},
		{restartsForget, 13031},
		{ballotsOnDisk, 4372},
		{reservedCounts, 52796},
		{copiesUnproven, 113914},
		{acceptMismatch, 419},
		{fenceFirst, 1158},
		{allHoldTheSame, 1054},
		{chosenFirst, 68371},
		{logRestarts, 148},
		{logFence, 121102},
		{logEpoch, 1269},
		{linksUnproven, 73162},
		{traceAsked, 14691},
		{markIsNoWrite, 13678},
	} {
		t.Run(string(row.rule), func(t *testing.T) {
			t.Parallel()
			seeds.Needed(t, row.seed,
				func(seed int) error { return play(seed, row.rule, nil) },
				func(seed int) error { return play(seed, "", nil) })
		})
	}
}
