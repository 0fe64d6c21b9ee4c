package jsonstore

import (
	"cmp"
	"context"
	"time"

	"ringkv/hashring/protocol/asof"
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
	// thinnedLately is how long a key is reported after its values were dropped. A slow heartbeat takes hours to fill
	// the next segment.
	thinnedLately = 6 * time.Hour
)

// A heavyKey is the key with the most history. It is zero if no key is heavy.
type heavyKey struct {
	name    string
	percent int
}

// A thinnedKey is the key that has lost the most when a file was last thinned.
type thinnedKey struct {
	heavyKey
	at time.Time
}

// historyLimit returns the size beyond which history is evicted, be it for its size limit, for HistoryRoom, or because
// the disk would run full.
func (s *Store) historyLimit() int64 { return max(0, min(s.maxHistoryBytes(), s.diskForHistory())) }

// maxHistoryBytes returns the limit on the size of history, regardless of free space.
func (s *Store) maxHistoryBytes() int64 { return s.options.HistoryBytes + s.archive.ExtraBytes() }

// diskForHistory returns the size that the disk allows history. It is negative if the disk is too full even without any.
func (s *Store) diskForHistory() int64 {
	if share := s.historyShare(); share > 0 {
		return max(share, s.diskWithinMargin())
	}
	return s.diskWithinMargin()
}

// historyShare returns the size that history may have however full the disk is, or 0 without HistoryKeepsShare.
func (s *Store) historyShare() int64 {
	if !s.options.HistoryKeepsShare {
		return 0
	}
	free, _ := s.space()
	_, used := s.archive.Extent()
	return (free + used) / asof.FreeShare
}

// historyRoom returns how many more bytes history may take before it is evicted for other programs.
func (s *Store) historyRoom() int64 {
	room := s.options.HistoryRoom()
	if share := s.historyShare(); share > 0 {
		_, used := s.archive.Extent()
		return max(room, share-used)
	}
	return room
}

// missingDiskBytes returns how much disk space has to be freed for history to reach a size.
func (s *Store) missingDiskBytes(size int64) int64 {
	missing := size - s.diskWithinMargin()
	if share := s.historyShare(); share > 0 && size-share < missing/asof.FreeShare {
		missing = (size - share) * asof.FreeShare
	}
	return max(0, missing)
}

// diskWithinMargin returns the size of history that leaves enough free space for other programs and for the log.
func (s *Store) diskWithinMargin() int64 {
	room := s.options.HistoryRoom()
	if free, size := s.space(); size > 0 {
		room = min(room, free-spareSegments*s.options.SegmentBytes)
	}
	_, used := s.archive.Extent()
	return used + room
}

func (s *Store) historyIsNearLimit() bool { return s.historyIsNear(s.historyLimit()) }

func (s *Store) historyIsNear(limit int64) bool {
	_, used := s.archive.Extent()
	return used > limit-limit/spareShare
}

// historyIsShort reports whether files were evicted that would still be retained, and history has got no more room
// since.
func (s *Store) historyIsShort() bool {
	last := s.archive.LastEviction()
	return s.options.Now().Sub(last.Until) < s.options.History && s.historyLimit() <= last.Limit+last.Limit/raisedShare
}

// trimHistory purges and thins history if it is near its limit, and then deletes the retained files that have expired
// or still don't fit. The caller holds maintenance.
func (s *Store) trimHistory(ctx context.Context) {
	if err := s.purge(ctx); err != nil && ctx.Err() == nil {
		s.log.Warn("can't remove the history of slots that have moved away, so history may get shorter", "error", err)
	}
	if s.historyIsNearLimit() || s.historyIsShort() {
		err := s.updateCensus(ctx)
		if err == nil {
			err = s.thin(ctx)
		}
		if ctx.Err() != nil { // the next start thins what Trim would evict
			return
		}
		if err != nil {
			s.log.Warn("can't drop the values of busy keys from history, so it may get shorter for all keys",
				"error", err)
		}
		s.noteHeaviestKey()
	}
	s.archive.Trim()
	s.noteRecentGrowth()
}

// trimHistoryIfIdle is for a backfill, which must not wait for compaction. That trims history after each run.
func (s *Store) trimHistoryIfIdle(ctx context.Context) {
	if s.maintenance.TryAcquire(1) {
		defer s.maintenance.Release(1)
		s.trimHistory(ctx)
	}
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
	if len(s.census) == 0 {
		return
	}
	var heaviest heavyKey
	for key, percent := range s.heavyKeys(0) {
		if cmp.Or(cmp.Compare(percent, heaviest.percent), cmp.Compare(heaviest.name, key)) > 0 {
			heaviest = heavyKey{key, percent}
		}
	}
	s.heaviest.Store(&heaviest)
}

// keyBeingThinned returns the key whose values were last dropped, if it is still being rewritten. Otherwise it is nil.
func (s *Store) keyBeingThinned() *heavyKey {
	last, now := s.thinned.Load(), s.options.Now()
	if last == nil || now.Sub(last.at) > thinnedLately {
		return nil
	}
	if h, ok := s.Head(last.name); !ok || now.Sub(h.Version.Time()) > minLifetime {
		return nil
	}
	return &last.heavyKey
}

// HistoryShortage reports whether history lacks room, and why. It reads no file.
func (s *Store) HistoryShortage() asof.Shortage {
	since, _ := s.archive.Extent()
	key, isShort := s.keyBeingThinned(), s.historyIsShort()
	if since.IsZero() || (!isShort && key == nil) {
		return asof.Shortage{}
	}
	limit := s.historyLimit()
	shortage := asof.Shortage{Short: isShort, Thinning: key != nil,
		LimitBytes: limit, ByDisk: limit < s.maxHistoryBytes(),
		ReachSeconds:     int64(max(0, s.options.Now().Sub(since)).Seconds()),
		RetentionSeconds: int64(s.options.History.Seconds())}
	if isShort {
		key = s.heaviest.Load()
		shortage.NeededBytes = s.neededHistoryBytes()
	}
	if shortage.NeededBytes > 0 {
		shortage.MissingDiskBytes = s.missingDiskBytes(shortage.NeededBytes)
	}
	if key != nil {
		shortage.Key, shortage.KeyPercent = key.name, key.percent
	}
	return shortage
}

// HistoryLoss reports whether a fault has shortened history. It leaves a disk that is still too full to HistoryShortage.
// It reads no file.
func (s *Store) HistoryLoss() asof.Loss {
	since, _ := s.archive.Extent()
	loss, now := s.archive.LastLoss(), s.options.Now()
	// History wouldn't reach back to the loss anyway if that is older than the retention period, or than an eviction.
	isOver := now.Sub(loss.Until) >= s.options.History || s.archive.LastEviction().Until.After(loss.Until)
	isShortage := loss.Cause == asof.FullDisk && s.historyIsShort()
	if since.IsZero() || isOver || isShortage {
		return asof.Loss{}
	}
	return asof.Loss{Cause: loss.Cause, ReachSeconds: int64(max(0, now.Sub(since)).Seconds()),
		RetentionSeconds: int64(s.options.History.Seconds())}
}
