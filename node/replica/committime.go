package replica

import (
	"sync"
	"time"

	"ringkv/hashring/protocol/record"
)

// This file times the commits and the disk checks, so that a slow disk can be named.

// plainDiskRate is the bytes a second that any healthy disk writes. A commit isn't slow for the time that its size takes.
const plainDiskRate = 20 << 20

// A commitTimer sums up the writes since the last call of Replica.CommitTime.
type commitTimer struct {
	mu           sync.Mutex // guards the rest
	due          time.Time  // when the commit under way began, plus the time for its size; zero if there is none
	sum, squares float64    // of the writes' seconds
	last         time.Duration
}

// begin notes the start of a commit, and returns its time.
func (t *commitTimer) begin(records []record.Record) time.Time {
	size := 0
	for i := range records {
		size += len(records[i].Key) + len(records[i].Value)
	}
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.due = now.Add(time.Duration(size) * time.Second / plainDiskRate)
	return now
}

// end notes the end of the commit that has begun at began, and returns how long it took.
func (t *commitTimer) end(began time.Time) time.Duration {
	took := time.Since(began)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(began.Add(took).Sub(t.due))
	t.due = time.Time{}
	return took
}

// addCheck notes the time of a disk check, which is all that an idle node writes.
func (t *commitTimer) addCheck(took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(took)
}

func (t *commitTimer) addLocked(took time.Duration) {
	seconds := max(took, time.Microsecond).Seconds()
	t.sum, t.squares = t.sum+seconds, t.squares+seconds*seconds
}

// CommitTime returns how long commits have taken since its last call, or repeats its last result if there were none. A
// commit that hangs counts with its time so far. The mean is weighted by time, since more writes wait behind a long
// commit than behind a short one.
func (r *Replica) CommitTime() time.Duration {
	t := &r.commitTimer
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sum > 0 {
		t.last = time.Duration(t.squares / t.sum * float64(time.Second))
		t.sum, t.squares = 0, 0
	}
	if t.due.IsZero() {
		return t.last
	}
	return max(t.last, time.Since(t.due))
}
