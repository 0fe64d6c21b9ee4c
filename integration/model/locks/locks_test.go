package locks

import (
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

var seeds = runner.New(8_000, len(scenes))

// TestHistories plays the protocol as it is.
func TestHistories(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error { return play(seed, "", log) }
	})
}

// A gateway in a far zone dates ballots and writes ahead. No date lets a write pass a lock.
func TestHistoriesWithArbitraryDates(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error {
			w := newWorld(seed)
			w.anyDates, w.log = true, log
			return w.play()
		}
	})
}

// A rule of the protocol can be left out.
type rule string

const (
	intentStops      rule = "no read passes an intent"
	collectedStops   rule = "nor does a read of a collected tombstone"
	noRepairPast     rule = "a read that has met an intent doesn't end by read repair"
	checkUnderIntent rule = "checked keys are read while the intent stands"
	checkTwice       rule = "several checked keys are read twice"

	writeKeepsLock  rule = "a write that finds a lock takes a ballot"
	aboveCeiling    rule = "a lock's ballot is above the ceiling"
	afterSync       rule = "a replica compares with the ceiling again after the fsync"
	ceilingRestarts rule = "a node that restarts assumes the highest ceiling"
	ceilingMoves    rule = "ceilings move with their slot"
	belowCeiling    rule = "a plain write doesn't exceed its ceiling"
	refusedCeiling  rule = "a write whose ceiling is refused takes a ballot"
	ceilingStays    rule = "a ceiling binds the write even if a replica refuses it in a later read"
	sharedIsRecent  rule = "a read with a ceiling shares no ballot below what it has seen"

	askLeader    rule = "a session has ended only if a consistent read lacks it"
	askRenew     rule = "and only if a renewal gets 404"
	silenceKeeps rule = "a Consul that doesn't answer ends no session"
	freeIfHeld   rule = "a key is freed only if it still has that session"
	lookAgain    rule = "nodes look at their locks again and again"

	askUnderIntent rule = "an acquisition asks for its session while the intent stands"

	listAgain rule = "a list is repeated until its ordered records stay the same"
)

// TestRules leaves out one rule at a time. Some history must show the damage. Each row has the seed of
// one. If a change of the model has made that harmless, further seeds of its scene are searched.
func TestRules(t *testing.T) {
	for _, row := range []struct {
		rule rule
		seed int
	}{
		{intentStops, 33},
		{collectedStops, 234},
		{noRepairPast, 2434629},
		{checkUnderIntent, 33},
		{checkTwice, 446},
		{writeKeepsLock, 81},
		{aboveCeiling, 771},
		{afterSync, 4379},
		{ceilingRestarts, 7292},
		{ceilingMoves, 19268},
		{belowCeiling, 911},
		{refusedCeiling, 132},
		{ceilingStays, 9042},
		{sharedIsRecent, 7289},
		{askLeader, 645},
		{askRenew, 335},
		{silenceKeeps, 905},
		{freeIfHeld, 22105},
		{lookAgain, 405},
		{askUnderIntent, 185},
		{listAgain, 157},
	} {
		t.Run(string(row.rule), func(t *testing.T) {
			t.Parallel()
			seeds.Needed(t, row.seed,
				func(seed int) error { return play(seed, row.rule, nil) },
				func(seed int) error { return play(seed, "", nil) })
		})
	}
}
