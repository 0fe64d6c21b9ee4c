package plan

import (
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

func TestTheLimitOfADeletionIsAsLowAsItsVersionsAllow(t *testing.T) {
	began := time.Now()
	at := func(offset time.Duration) record.Version { return record.At(began.Add(offset)) }
	seen := newSeenVersions(at(0))
	for _, offset := range []time.Duration{-time.Hour, -time.Minute, -time.Second, time.Hour, time.Hour} {
		seen.add(at(offset))
	}
	if upTo, later := seen.split(); upTo != at(-time.Minute) || len(later) != 2 {
		t.Errorf("split() = %v, %v, want the time of a minute ago, and two versions", upTo, later)
	}
	for i := range record.MaxSeenVersions - 1 {
		seen.add(at(time.Duration(i) * time.Millisecond))
	}
	if upTo, later := seen.split(); upTo != at(-time.Second) || len(later) != record.MaxSeenVersions {
		t.Errorf("split() = %v and %d versions, want the time of a second ago, and a full list", upTo, len(later))
	}
}
