package cdc

import (
	"strconv"
	"testing"

	"golang.org/x/sync/semaphore"

	"ringkv/hashring/protocol/record"
)

func TestReadersShareTheMemoryForRecentRecords(t *testing.T) {
	const shared = 4 * generationStep
	all := semaphore.NewWeighted(shared)
	fill := func(s *recentRecords) (remembered int) {
		for i := range 3 * maxGeneration {
			rec := record.Record{Key: strconv.Itoa(i), Version: record.Version{HLC: 1}}
			isNew := s.add(rec)
			remembered = max(remembered, len(s.newer)+len(s.older))
			if !isNew || s.add(rec) {
				t.Fatalf("record %d isn't sent exactly once", i)
			}
		}
		return remembered
	}
	first, second := &recentRecords{shared: all}, &recentRecords{shared: all}
	if a, b := fill(first), fill(second); a != shared+2*generationStep || b != 2*generationStep {
		t.Errorf("two readers remember %d and %d records", a, b)
	}
	first.close()
	if got := fill(second); got != shared+2*generationStep {
		t.Errorf("after the first reader has ended, the second remembers %d records", got)
	}
}
