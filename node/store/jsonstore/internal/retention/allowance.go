package retention

import (
	"time"

	"ringkv/node/store"
)

// This file raises the size limit for backfilled history, if Options.FollowsData is set. The peak size of the current
// keys isn't enough for that: a node that joins after a large deletion has never seen the deleted keys.
//
// Each backfill adds the larger of two sizes to the allowance:
//
//	twice the peak size of its old values    what those values had added to the limits of the other replicas
//	its size beyond the unused limit         so that nothing that was copied is evicted for the size limit
//
// Simply adding its size would let a full history grow by Options.MaxBytes with each replacement of a disk.
//
// The allowance counts only up to twice the size of the backfilled files, so it ends when they expire, or are purged
// after their slots have moved on. While a backfill runs, its files count twice, so that the node thins none of its own.

// backfillBytes returns by how much backfilled history raises the size limit.
func (e *extent) backfillBytes() int64 {
	return min(e.allowance, peakMultiple*e.sizes.backfilled) + e.sizes.backfilledIndexes + peakMultiple*e.sizes.unfinished
}

// raiseAllowanceLocked adds a backfill to the allowance. Call it while the files still have their temporary names.
func (a *Archive) raiseAllowanceLocked(b *Backfill) {
	s := a.sizesLocked()
	a.allowance = min(a.allowance, peakMultiple*s.backfilled) + max(peakMultiple*b.values.peak(), s.unfinished-b.unusedLimit)
}

// timelineSteps is the number of intervals into which a sizeTimeline divides its time.
const timelineSteps = 1024

// A sizeTimeline finds the largest total size that old values had at one time. A value counts for each interval in which
// it was current, however briefly, but a key counts only once in each interval.
type sizeTimeline struct {
	since  time.Time
	step   time.Duration
	growth [timelineSteps + 1]int64 // the total in each interval, less that in the interval before

	// These are the key of the last value, the interval in which that value ended, and the key's size in that interval.
	key      string
	lastStep int
	keyBytes int64
}

func newSizeTimeline(since, until time.Time) *sizeTimeline {
	return &sizeTimeline{since: since, step: max(until.Sub(since), 0)/timelineSteps + 1}
}

func (t *sizeTimeline) stepOf(at time.Time) int {
	return int(max(0, min(at.Sub(t.since)/t.step, timelineSteps-1)))
}

// add counts a line of so many bytes. The lines of a key must come together, the oldest first.
func (t *sizeTimeline) add(l store.OldLine, bytes int64) {
	if l.Deleted {
		return
	}
	first, last := t.stepOf(l.Version.Time()), timelineSteps-1
	if !l.Until.IsZero() {
		last = max(first, t.stepOf(l.Until))
	}
	var counted int64 // for this key, in the first interval
	if l.Key == t.key && first == t.lastStep {
		counted = t.keyBytes
	}
	t.growth[first] += max(bytes-counted, 0)
	t.growth[first+1] += min(bytes, counted)
	t.growth[last+1] -= bytes
	t.key, t.lastStep, t.keyBytes = l.Key, last, bytes
	if first == last {
		t.keyBytes = max(bytes, counted)
	}
}

func (t *sizeTimeline) peak() (most int64) {
	var total int64
	for _, bytes := range t.growth {
		total += bytes
		most = max(most, total)
	}
	return most
}
