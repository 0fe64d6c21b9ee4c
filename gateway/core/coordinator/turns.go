package coordinator

import (
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/base/reqtrace"
)

// This file lets zones take turns at a contended key. A winner's client reads the new value first, and the other
// coordinators then only read, and yield to its next ballot. With even round trips that would go on for ever, and the
// winner wouldn't even notice them. So it pauses after a streak of wins.

const (
	contendedStreak = 3  // wins before a pause, if the key was contended at the first
	loneStreak      = 16 // wins before a pause otherwise, which slows a lone client by a tenth
	streakGapTrips  = 6  // round trips between two wins that end a streak
	pauseTrips      = 3  // in which another zone can read, read again and prepare
)

// streaks is a hash table with one key per bucket. A key's latch guards the order of its updates.
type streaks [256]atomic.Pointer[streak]

type streak struct {
	key  string
	last time.Time
	left int // wins before the pause
}

// streak returns the key's bucket, and its streak if that goes on. Both are nil if all nodes are next door.
func (p *proposal) streak() (*atomic.Pointer[streak], *streak) {
	if (!p.distances.Differ() && p.distances.Farthest() < farTrip) || p.locks() {
		return nil, nil
	}
	bucket := &p.c.streaks[uint8(xxhash.Sum64String(p.key))]
	s := bucket.Load()
	if s == nil || s.key != p.key || time.Since(s.last) > streakGapTrips*p.quorumTrip()+p.c.timing.hedgeAfter {
		s = nil
	}
	return bucket, s
}

// noteWin counts a change of the key towards its streak.
func (p *proposal) noteWin() {
	bucket, s := p.streak()
	left := loneStreak
	if bucket == nil {
		return
	} else if s != nil {
		left = s.left
	} else if p.c.hotKeys.has(p.key) {
		left = contendedStreak
	}
	bucket.Store(&streak{p.key, time.Now(), left - 1})
}

// awaitTurn pauses at the end of a streak, and then has the writer look for other ballots before it prepares.
func (p *proposal) awaitTurn() {
	if bucket, s := p.streak(); s != nil && s.left <= 0 {
		p.releasePermit()
		wait := conflict{jitter: p.c.opt.Random()}.jittered(pauseTrips * p.quorumTrip())
		p.pause(reqtrace.SameKey, min(wait, time.Until(p.deadline)/4))
		p.c.hotKeys.add(p.key)
		bucket.Store(&streak{p.key, time.Now(), loneStreak})
	}
}
