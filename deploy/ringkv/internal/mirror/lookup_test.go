package mirror

import "testing"

func TestAnEntryThatWasReadAheadEndsWithItsKeysStepOrItsStream(t *testing.T) {
	r, b := &run{queue: newQueue()}, newBatch()
	next := newPart()
	next.changes["stored"] = &change{key: "stored"}
	r.backlog = []*part{newPart(), next}
	b.readAhead["stored"], b.readAhead["other"] = entry{hash: 1}, entry{hash: 2}
	for range 2 { // r has no target, so it must not read the key that is being stored
		if err := r.whileReadingAhead(t.Context(), b, []*change{{key: "stored"}}, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
		if _, isKept := b.readAhead["stored"]; isKept || len(b.readAhead) != 1 {
			t.Fatalf("after the step, the entries are %v", b.readAhead)
		}
	}
	b.pause()
	if len(b.readAhead) != 0 {
		t.Errorf("after the stream, the entries are %v", b.readAhead)
	}
}
