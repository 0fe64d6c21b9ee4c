package model

import (
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/model/runner"
)

// This file is about plain writes that drop a ballot: see node/replica/oldballots.go. Only its own worlds do that.

const (
	dropBelowFence  rule = "a plain write drops a ballot only if the fence covers it"
	dropNotAtSecond rule = "that holds even if another plain write has come since the ballot"
)

// dropBallot is what storing v does to the ballot. The fence rises by any amount, since no clock is trusted.
func (n *node) dropBallot(v value, w *world) {
	if !w.dropsBallots || w.older.has(n.id) || v.derived || n.ballot.IsZero() {
		return
	}
	isOpen := n.ballot.After(n.value.version)
	switch {
	case w.without == dropBelowFence,
		w.without == dropNotAtSecond && !isOpen && !n.value.derived,
		!isOpen && !n.ballot.After(n.fence):
		n.ballot = record.Version{}
		w.dropped++
	case w.without == "" && w.rng.IntN(4) > 0:
		n.fence = later(n.fence, record.Version{HLC: n.ballot.HLC + w.rng.Uint64N(4)})
	}
}

func playDroppingBallots(seed int, without rule, log runner.Log) (dropped int, err error) {
	w := newWorld(seed, scenes[seed%len(scenes)])
	w.dropsBallots, w.without, w.log = true, without, log
	if seed/len(scenes)%4 == 0 { // nodes of older releases keep their ballots
		w.older = set(w.rng.Uint32() & w.rng.Uint32())
	}
	w.run()
	err = w.check()
	return w.dropped, err
}

func TestBallotsBelowTheFenceCanBeDropped(t *testing.T) {
	t.Parallel()
	total := 0
	for seed := range seeds.Runs / 20 {
		dropped, err := playDroppingBallots(seed, "", nil)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		total += dropped
	}
	t.Logf("%d ballots were dropped", total)
	if total == 0 {
		t.Error("no history has dropped a ballot")
	}
}

func TestABallotOutlastsLaterWrites(t *testing.T) {
	for without, seed := range map[rule]int{dropBelowFence: 35858, dropNotAtSecond: 35858} {
		t.Run(string(without), func(t *testing.T) {
			t.Parallel()
			playWithout := func(r rule) func(int) error {
				return func(seed int) error {
					_, err := playDroppingBallots(seed, r, nil)
					return err
				}
			}
			seeds.Needed(t, seed, playWithout(without), playWithout(""))
		})
	}
}
