package replica

import (
	"testing"

	"ringkv/hashring/protocol/record"
)

// Otherwise writes to imported keys would make the node's answers to /du invalid.
func TestOnlyAFenceOrAHorizonLeavesAStandingUnchanged(t *testing.T) {
	with := func(state *State) *standing {
		s := new(standing)
		s.states[7] = state
		return s
	}
	later := record.Version{HLC: 1}
	for name, test := range map[string]struct {
		now  *State
		want bool
	}{
		"a fence":     {&State{Fence: later}, true},
		"a horizon":   {&State{Horizon: later}, true},
		"a watermark": {&State{Fence: later, Watermark: later}, false},
		"a drop":      {nil, false},
	} {
		if got := with(test.now).isUnchangedSince(with(new(State))); got != test.want {
			t.Errorf("after %s, isUnchangedSince() = %v, want %v", name, got, test.want)
		}
	}
}
