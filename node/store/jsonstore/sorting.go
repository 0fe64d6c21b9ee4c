package jsonstore

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// A segment is written in the order of time, and a backup or a list reads in the order of keys. Outside the page cache,
// that takes a disk read for each key. So each sealed segment is compacted once even without garbage, which sorts it:
//
//	written   │ k7 k2 k9 k4 │ k1 k8 k3 k6 │     k1 to k4 take four reads
//	sorted    │ k2 k4 k7 k9 │ k1 k3 k6 k8 │     they take one read in each segment

const (
	// sortInterval is the time between two looks for unsorted segments. A busy node sorts one segment at each.
	sortInterval = time.Minute
	// minSortedBytes is the size below which a segment takes only a few reads in any order.
	minSortedBytes = 4 * readMost
)

// sortSegments sorts the sealed segments, the oldest first, until ctx is done. The node counts as busy if it has filled a
// segment since the pause began.
func (s *Store) sortSegments(ctx context.Context) {
	for {
		active := s.activeNumber()
		if sleep(ctx, sortInterval) != nil {
			return
		}
		segments, bytes := 0, int64(0)
		for isBusy := false; !isBusy; isBusy = s.activeNumber() != active {
			written, err := s.sortNext(ctx, active)
			if err != nil && s.mayWork(ctx) == nil {
				s.log.Warn("can't sort a segment by key, so backups read it more slowly", "error", err)
			}
			if written == 0 || err != nil {
				break
			}
			segments++
			bytes += written
		}
		if segments > 0 {
			s.log.Info("sorted segments by key", "segments", segments, "bytes", bytes)
		}
	}
}

func (s *Store) activeNumber() int {
	all := s.segments.list()
	return all[len(all)-1].number
}

// sortNext sorts one segment with a number below before, and returns the size of the copy, or 0 if it has made none. Later
// segments may yet turn into garbage.
func (s *Store) sortNext(ctx context.Context, before int) (written int64, err error) {
	if err := s.maintenance.Acquire(ctx, 1); err != nil {
		return 0, err
	}
	defer s.maintenance.Release(1)
	segs := s.sealed()
	i := slices.IndexFunc(segs, gainsBySorting)
	if i < 0 || segs[i].number >= before || !s.maySort(segs[i]) || s.mayWork(ctx) != nil {
		return 0, nil
	}
	if err := s.compactRun(ctx, segs[i:i+1]); err != nil {
		segs[i].blocked.Store(true) // the next compaction allows another try
		return 0, fmt.Errorf("compact %s: %w", segs[i].name(), err)
	}
	sorted := s.sealed()[i]
	if !sorted.sorted { // a damaged line has blocked the copy
		return 0, nil
	}
	s.index.Prune()
	s.archive.SweepIndexes(s.segments.idents())
	// Until the copy has a version index, each page of a query scans all of it.
	for more := true; more && err == nil && !s.archive.HasIndex(sorted.ident); {
		more, err = s.writeVersionIndexLocked(ctx, fastBackgroundRate)
	}
	if err == nil {
		err = s.writeHints(ctx, []*segment{sorted}, fastBackgroundRate)
	}
	return sorted.size.Load(), err
}

// gainsBySorting reports whether a scan of a sealed segment would take fewer reads after a compaction.
func gainsBySorting(seg *segment) bool {
	live := seg.live.Load()
	hasShortLines := live < seg.liveLines.Load()*readMost/2
	return !seg.sorted && !seg.blocked.Load() && live >= minSortedBytes && hasShortLines
}

// maySort reports whether the copy of a segment takes no room from writes or from history.
func (s *Store) maySort(seg *segment) bool {
	free, size := s.space()
	hasRoom := size == 0 || (free >= 2*seg.size.Load() && !s.nearlyFull())
	// A wrong clock would date the retained file, and with it the beginning of history.
	clockInDoubt := s.options.History > 0 && s.options.ClockInDoubt()
	return hasRoom && !clockInDoubt && !s.index.Memory.Exceeded() && !s.options.inMemory
}
