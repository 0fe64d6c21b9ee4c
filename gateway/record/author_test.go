package record_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"ringkv/gateway/record"
)

// Ballots lead the same few ceilings again and again, while the clock passes them and is set back.
func TestLeadingVersionsAreUnique(t *testing.T) {
	now, random := time.Unix(1_800_000_000, 0), rand.New(rand.NewPCG(1, 2))
	clock := record.NewClock(func() time.Time { return now }, 7, time.Second)
	seen, writers := map[record.Version]bool{}, map[uint64]bool{}
	for i := range 20_000 {
		if now = now.Add(time.Duration(random.IntN(3)) * time.Microsecond); i == 10_000 {
			now = now.Add(-time.Hour)
		}
		next := clock.Stamp(record.Version{})
		ceiling := record.At(now.Truncate(time.Millisecond).Add(time.Duration(random.IntN(3)) * time.Millisecond))
		lead := clock.Stamp(ceiling)
		if !lead.After(ceiling) || !lead.After(next) || seen[lead] || seen[next] {
			t.Fatalf("after %v, Stamp(%v) = %v: too early, or given twice", next, ceiling, lead)
		}
		if next.Moment().Sub(now) > 100*time.Microsecond {
			t.Fatalf("the clock was pushed to %v at %v", next.Moment(), now)
		}
		seen[lead], seen[next], writers[lead.Writer], writers[next.Writer] = true, true, true, true
	}
	if len(writers) != 3 {
		t.Errorf("%d writers, want one before the clock was set back, one after, and one for all leads", len(writers))
	}
}
