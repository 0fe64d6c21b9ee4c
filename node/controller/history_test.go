package controller

import (
	"testing"

	"ringkv/hashring/placement"
)

func TestALeavingNodeWaitsForTheBackfillsThatNeedIt(t *testing.T) {
	for before, waits := range map[string]bool{"a b d": false, "a d e": true} {
		left, err := placement.NextLeft(doc(t, before), doc(t, "a b c").Nodes, []string{"d/1"}, "d leaves")
		if err != nil {
			t.Fatal(err)
		}
		value, err := left.Encode()
		key := &fakeKey{}
		if written, _ := key.CompareAndSet(t.Context(), value, 0); err != nil || !written {
			t.Fatalf("the placement isn't written: %v", err)
		}
		f := newFarewell(t, key, true)
		f.settle("a b c")
		if f.copies = map[string]bool{"c": true}; waits {
			f.step("handing over", "c")
			f.wantDetail("backfill history from this one")
			f.copies = nil
		}
		f.step("left")
	}
}
