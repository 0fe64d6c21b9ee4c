package jsonstore

import (
	"context"
	"time"

	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

// This file keeps history within its limit, and reports when that shortens it.

const (
	// History is near its limit once less than one part in spareShare is left.
	spareShare = 8
	// A key is heavy if it takes one part in heavyShare of history.
	heavyShare = 20
	// spareSegments is the free space that the log needs between two compactions.
	spareSegments = 3
	// An eviction no longer counts once the limit has grown by one part in raisedShare. Free space varies by less.
	raisedShare = 16
)

// A heavyKey is the key with the most history. It is zero if no key is heavy.
type heavyKey struct {
	name    string
	percent int
}

// historyLimit returns the size beyond which history is evicted, be it for HistoryBytes, for HistoryRoom, or because
// the disk would run full.
func (s *Store) historyLimit() int64 {
	room := s.options.HistoryRoom()
	if free, size := s.space(); size > 0 {
		room = min(room, free-spareSegments*s.options.SegmentBytes)
	}
	_, used := s.archive.Extent()
	return max(0, min(s.options.HistoryBytes, used+room))
}

func (s *Store) historyIsNearLimit() bool {
	_, used := s.archive.Extent()
	limit := s.historyLimit()
	return used > limit-limit/spareShare
}

// historyIsShort reports whether files were evicted that would still be retained, and history has got no more room
// since.
func (s *Store) historyIsShort() bool {
	last := s.archive.LastEviction()
	return s.options.Now().Sub(last.Until) < s.options.History && s.historyLimit() <= last.Limit+last.Limit/raisedShare
}

// trimHistory deletes the retained files that have expired or don't fit. The caller holds maintenance.
func (s *Store) trimHistory(ctx context.Context) {
	if s.historyIsNearLimit() || s.historyIsShort() {
		if s.updateCensus(ctx) != nil {
			return
		}
		s.noteHeaviestKey()
	}
	s.archive.Trim()
}

// trimHistoryRegularly is for files that expire while nothing is compacted.
func (s *Store) trimHistoryRegularly(ctx context.Context, every time.Duration) {
	for sleep(ctx, every) == nil && s.maintenance.Acquire(ctx, 1) == nil {
		s.trimHistory(ctx)
		s.maintenance.Release(1)
	}
}

// noteHeaviestKey publishes the result of the census to HistoryShortage. If all files have been evicted, the last
// result stays.
func (s *Store) noteHeaviestKey() {
	var total, most int64
	for _, src := range s.retainedSources() {
		total += src.size
	}
	if total == 0 {
		return
	}
	var heaviest heavyKey
	for key, bytes := range s.census.bytesByKey() {
		if bytes > most && bytes >= total/heavyShare && !record.Protected(key) {
			most, heaviest = bytes, heavyKey{key, int(min(100, 100*bytes/total))}
		}
	}
	s.heaviest.Store(&heaviest)
}

// HistoryShortage reports whether history lacks room, and why. It reads no file.
func (s *Store) HistoryShortage() past.Shortage {
	since, _ := s.archive.Extent()
	if since.IsZero() || !s.historyIsShort() {
		return past.Shortage{}
	}
	limit := s.historyLimit()
	shortage := past.Shortage{Short: true, LimitBytes: limit, ByDisk: limit < s.options.HistoryBytes,
		ReachSeconds:     int64(max(0, s.options.Now().Sub(since)).Seconds()),
		RetentionSeconds: int64(s.options.History.Seconds())}
	if heaviest := s.heaviest.Load(); heaviest != nil {
		shortage.Key, shortage.KeyPercent = heaviest.name, heaviest.percent
	}
	return shortage
}
