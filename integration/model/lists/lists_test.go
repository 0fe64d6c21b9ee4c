package lists

import (
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

// A rule is a part of the design, which a history can be played without.
type rule string

const (
	repeatPasses  rule = "a list is repeated until a pass is quiet"
	arrivalTimes  rule = "the nodes' arrivals decide what is new, and not the writers' clocks"
	disputedIsNew rule = "a disputed key counts as new"
	tombstones    rule = "a new tombstone is a change"
	holdWrites    rule = "nodes hold the writes of a busy folder"
	holdLimit     rule = "a node ends a hold by itself"
	writersTurn   rule = "after a hold, writers get as long a turn"
)

// A scene is a kind of history.
type scene int

const (
	calm   scene = iota // one writer renames a key and pauses, and lists reach the nodes at different times
	busy                // writers never pause, and a node dies
	frozen              // also, gateways freeze
	greedy              // a gateway asks for holds without a pause
	scenes
)

var seeds = runner.New(150, int(scenes))

func TestHistories(t *testing.T) {
	tier.CI(t)
	seeds.Histories(t, func() runner.Play {
		return func(seed int, log runner.Log) error { return play(seed, "", log) }
	})
}

func TestRules(t *testing.T) {
	for _, tt := range []struct {
		rule rule
		seed scene
	}{
		{repeatPasses, busy}, {arrivalTimes, calm}, {disputedIsNew, calm}, {tombstones, calm}, {holdWrites, busy},
		{holdLimit, frozen}, {writersTurn, greedy},
	} {
		t.Run(string(tt.rule), func(t *testing.T) {
			seeds.Needed(t, int(tt.seed), func(seed int) error { return play(seed, tt.rule, nil) },
				func(seed int) error { return play(seed, "", nil) })
		})
	}
}
