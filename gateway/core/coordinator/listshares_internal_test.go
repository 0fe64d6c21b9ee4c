package coordinator

import "testing"

func TestWhichValuesEachNodeOfAListSends(t *testing.T) {
	three, six := lineup{nodes: 3, eachHoldsAll: true}, lineup{nodes: 6}
	for name, row := range map[string]struct {
		of                   lineup
		wantsValues, fromAll bool
		want                 []share
	}{
		"only keys":             {three, false, false, []share{noValues, noValues, noValues}},
		"only keys, from all":   {six, false, true, []share{noValues, noValues, noValues}},
		"one node":              {lineup{nodes: 1, eachHoldsAll: true}, true, false, []share{primaryValues}},
		"two of three nodes":    {lineup{nodes: 2, eachHoldsAll: true}, true, false, []share{evenValues, oddValues, noValues}},
		"three nodes":           {three, true, false, []share{evenValues, oddValues, noValues}},
		"three nodes, from all": {three, true, true, []share{heldValues, heldValues, heldValues}},
		"six nodes":             {six, true, false, []share{primaryValues, primaryValues, primaryValues}},
		"six nodes, from all":   {six, true, true, []share{heldValues, heldValues, heldValues}},
		"a near node": {lineup{nodes: 3, eachHoldsAll: true, nearZone: 1}, true, false,
			[]share{heldValues, noValues, noValues}},
		"a near zone of two":    {lineup{nodes: 6, nearZone: 2}, true, false, []share{heldValues, heldValues, noValues}},
		"a near zone, from all": {lineup{nodes: 6, nearZone: 2}, true, true, []share{heldValues, heldValues, heldValues}},
	} {
		for place, want := range row.want {
			if got := shareOf(place, row.of, row.wantsValues, row.fromAll); got != want {
				t.Errorf("%s: the node at place %d has the share %d, want %d", name, place, got, want)
			}
		}
	}
}
