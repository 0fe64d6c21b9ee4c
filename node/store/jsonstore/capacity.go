package jsonstore

import (
	"time"

	"ringkv/hashring/protocol/asof"
)

// HistoryCapacity returns the limits of history, and how much of it reads as of since or later need. since may be zero.
// It reads no file, and leaves Flag to the caller.
func (s *Store) HistoryCapacity(since time.Time) asof.Capacity {
	if s.options.History == 0 {
		return asof.Capacity{Disabled: true}
	}
	stats := s.Stats()
	var repeated, reclaimable int64 // these lines never enter history
	for _, seg := range s.segments.list() {
		repeated += seg.repeated.size()
		reclaimable += seg.reclaimableRepeats()
	}
	capacity := asof.Capacity{LimitBytes: s.maxHistoryBytes(), DiskBytes: s.diskWithinMargin() + reclaimable,
		ShareBytes: s.historyShare(), GarbageBytes: max(0, stats.DiskBytes-stats.LiveBytes-repeated)}
	if since.IsZero() {
		return capacity
	}
	var all, needed int64
	for _, f := range s.archive.Files() {
		all += f.Size
		if !f.Time.Before(since) { // the old values in an earlier file had been replaced by then
			needed += f.Size
		}
	}
	if needed > 0 { // PastBytes includes the version indexes, which are counted in proportion to the files
		capacity.RetainedBytes = int64(float64(stats.PastBytes) * (float64(needed) / float64(all)))
	} else {
		capacity.AppendableBytes = s.appendableBytes()
	}
	return capacity
}

// appendableBytes returns how much can be written before a full segment or low free space starts a compaction. That is
// zero if one is due already.
func (s *Store) appendableBytes() int64 {
	if s.garbageWanted() > 0 || s.pickRun() != nil || s.pickForHistory() != nil {
		return 0
	}
	segs := s.segments.list()
	bytes := s.options.SegmentBytes - segs[len(segs)-1].size.Load()
	if free, size := s.space(); size > 0 {
		// Each byte takes free space, and raises the threshold of garbageWanted too.
		bytes = min(bytes, (free-max(s.reserve.Size(), s.Stats().DiskBytes/lowShare))/2)
	}
	return max(0, bytes)
}
