package jsonstore

import (
	"slices"
	"time"
)

// This file estimates the size that history needs for the whole retention period.

const (
	// recentShare is the part of the retained files, by size, that shows the present rate.
	recentShare = 4
	// needMargin covers the old values that are still in segments, and keeps history from being near its limit.
	needMargin = 1.25
	maxNeed    = 1 << 60 // bytes; keeps an absurd rate from overflowing
)

// A historyGrowth says that history has gained so many bytes since a time.
type historyGrowth struct {
	since time.Time
	bytes int64
}

func (g historyGrowth) perSecond(now time.Time) float64 {
	return float64(g.bytes) / max(now.Sub(g.since).Seconds(), 1)
}

// noteRecentGrowth publishes the growth by the newest files to neededHistoryBytes, which must not wait for the archive.
func (s *Store) noteRecentGrowth() {
	since, used := s.archive.Extent()
	recent := historyGrowth{since: since}
	var oldestCounted time.Time
	for _, f := range slices.Backward(s.archive.Files()) {
		if recent.bytes >= used/recentShare && f.Time.Before(oldestCounted) {
			recent.since = f.Time
			break
		}
		recent.bytes += f.Size
		oldestCounted = f.Time
	}
	s.recentGrowth.Store(&recent)
}

// neededHistoryBytes extrapolates the recent growth of history, or its mean growth if that is higher, as in a quiet
// night. It returns 0 if no history is left to tell by.
func (s *Store) neededHistoryBytes() int64 {
	recent, now := s.recentGrowth.Load(), s.options.Now()
	if recent == nil || recent.bytes == 0 {
		return 0
	}
	since, used := s.archive.Extent()
	rate := max(recent.perSecond(now), historyGrowth{since, used}.perSecond(now))
	return int64(min(rate*s.options.History.Seconds()*needMargin, maxNeed))
}
