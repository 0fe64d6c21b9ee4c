package jsonstore

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"ringkv/node/store/jsonstore/internal/versionindex"
)

const (
	indexInterval = time.Minute // between two version indexes, if there is no hurry
	maxUnindexed  = 16          // files that may stay without a version index for long
)

// writeVersionIndexes writes one missing version index each minute, so that requests aren't slowed.
// It hurries if too many are missing, or if a query needs one: until then each query scans the whole file.
func (s *Store) writeVersionIndexes(ctx context.Context) {
	var wanted rate.Limit // the highest speed that a query has asked for
	for more := false; ; {
		wait := indexInterval
		if more && (wanted > 0 || len(s.unindexed()) > maxUnindexed) {
			wait = 0
		}
		select {
		case <-ctx.Done():
			return
		case speed := <-s.background.indexWanted:
			wanted = max(wanted, speed)
		case <-time.After(wait):
		}
		var err error
		if more, err = s.writeVersionIndex(ctx, max(wanted, compactRate)); !more {
			wanted = 0
		}
		if err != nil && s.mayWork(ctx) == nil {
			s.log.Warn("can't write a version index", "error", err)
		}
	}
}

// writeWantedIndexes stands in for writeVersionIndexes between two runs of compaction, which can hold maintenance for
// minutes after a large deletion. Once a query has wanted an index, it indexes the new files after each run, since the
// next page of that query would scan them. It returns the speed for the next call, which is 0 until then.
func (s *Store) writeWantedIndexes(ctx context.Context, speed rate.Limit) rate.Limit {
	select {
	case wanted := <-s.background.indexWanted:
		speed = max(speed, wanted)
	default:
	}
	if speed == 0 || s.garbageWanted() > 0 { // disk space matters more than the speed of queries
		return speed
	}
	for range s.unindexed() { // files that are sealed meanwhile must not hold up compaction for good
		more, err := s.writeVersionIndexLocked(ctx, speed)
		if err != nil && s.mayWork(ctx) == nil {
			s.log.Warn("can't write a version index", "error", err)
		}
		if !more || err != nil {
			break
		}
	}
	return speed
}

// unindexed returns the sealed files that have no version index, or an outdated one.
func (s *Store) unindexed() []*source {
	return slices.DeleteFunc(s.sources(), func(src *source) bool {
		return src.active || s.archive.HasCurrentIndex(src.ident)
	})
}

// likelyIndexBytes guesses the size of the version index of a file, which may save a scan.
func likelyIndexBytes(src *source) int64 { return src.size / 8 }

// hasSpaceForIndex reports whether to write a version index of that size. It must leave a segment's worth of space that
// is free or history's, or the next writes would evict it again.
func (s *Store) hasSpaceForIndex(bytes int64) bool {
	if s.options.History == 0 {
		return false
	}
	free, size := s.space()
	_, history := s.archive.Extent()
	return size == 0 || (!s.Full() && free >= bytes && free+history >= bytes+s.options.SegmentBytes)
}

// writeVersionIndex writes the version index of one unindexed file, at speed bytes a second. It
// returns false if there is nothing more to do.
func (s *Store) writeVersionIndex(ctx context.Context, speed rate.Limit) (more bool, err error) {
	if err := s.maintenance.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer s.maintenance.Release(1)
	return s.writeVersionIndexLocked(ctx, speed)
}

func (s *Store) writeVersionIndexLocked(ctx context.Context, speed rate.Limit) (more bool, err error) {
	if err := s.mayWork(ctx); err != nil {
		return false, err
	}
	for _, src := range s.unindexed() {
		if !s.hasSpaceForIndex(likelyIndexBytes(src)) {
			return false, nil
		}
		pace := s.newPace(speed, copySync)
		builder := versionindex.NewBuilder(src.size)
		err := s.scan(ctx, src, 0, paced(ctx, pace, builder.Add))
		switch {
		case s.mayWork(ctx) != nil:
			return false, s.mayWork(ctx)
		case errors.Is(err, errMoved):
			return true, nil
		case err != nil:
			s.log.Warn("can't build the version index of a file", "file", src.name(), "error", err)
			continue
		}
		text := builder.Finish()
		if !s.hasSpaceForIndex(int64(len(text))) {
			return false, nil
		}
		more, err = s.archive.WriteIndex(ctx, src.ident, text, pace)
		if more && src.seg != nil {
			src.seg.journal.drop()
		}
		s.trimHistory(ctx)
		return more, err
	}
	return false, nil
}

// paced wraps the function of a scan, so that the scan keeps to a rate limit until ctx is done.
func paced(ctx context.Context, pace *rate.Limiter, fn func(*versionindex.Entry)) func(*versionindex.Entry) {
	read := 0
	return func(e *versionindex.Entry) {
		fn(e)
		for read += int(e.Length); read >= copyStep; read -= copyStep {
			_ = pace.WaitN(ctx, copyStep) // an error only ends the pacing
		}
	}
}
