package record_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

func TestAKeyThatLiesAheadMovesNoOtherKey(t *testing.T) {
	now := time.UnixMilli(1_000_000)
	c := record.NewClock(func() time.Time { return now }, 7, 5*time.Second)
	for _, ahead := range []time.Duration{24 * time.Hour, 4 * time.Second, 10 * time.Millisecond} {
		after := record.At(now.Add(ahead))
		c.Observe(after)
		if v := c.Stamp(after); !v.After(after) || v.Time().Sub(after.Time()) > time.Millisecond {
			t.Errorf("the successor of a version %v ahead is %v ahead", ahead, v.Time().Sub(now))
		}
		if v := c.Stamp(record.Version{}); !v.Time().Equal(now) {
			t.Errorf("after a version %v ahead, another key is dated %v ahead", ahead, v.Time().Sub(now))
		}
	}
}

// The time jumps, and so many milliseconds get followers that the clock has to forget some.
func TestNoVersionIsStampedTwice(t *testing.T) {
	rng, start := rand.New(rand.NewPCG(1, 2)), time.UnixMilli(100_000_000)
	now, seen := start, map[record.Version]bool{}
	c := record.NewClock(func() time.Time { return now }, 7, 5*time.Second)
	for i := range 200_000 {
		if i%20_000 == 0 {
			now = start.Add(time.Duration(rng.IntN(40)) * time.Second)
		}
		after := record.At(start.Add(time.Duration(rng.IntN(40_000)) * time.Millisecond))
		v := c.Stamp(after)
		if v.HLC <= after.HLC || seen[v] {
			t.Fatalf("Stamp(%v) = %v: too early, or given twice", after, v)
		}
		seen[v] = true
	}
}
