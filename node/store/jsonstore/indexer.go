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
// It hurries if a query needs one, or if too many are missing.
func (s *Store) writeVersionIndexes(ctx context.Context) {
	for wanted, more := false, false; ; {
		wait, speed := indexInterval, rate.Limit(compactRate)
		if more && (wanted || len(s.unindexed()) > maxUnindexed) {
			wait = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-s.background.indexWanted:
			wanted = true
		case <-time.After(wait):
		}
		if wanted {
			speed = rate.Inf // until the index is there, each query scans the whole file
		}
		var err error
		more, err = s.writeVersionIndex(ctx, speed)
		if wanted = wanted && more; err != nil && s.mayWork(ctx) == nil {
			s.log.Warn("can't write a version index", "error", err)
		}
	}
}

// unindexed returns the sealed files that have no version index, or an outdated one.
func (s *Store) unindexed() []*source {
	return slices.DeleteFunc(s.sources(), func(src *source) bool {
		return src.active || s.archive.HasCurrentIndex(src.ident)
	})
}

// writeVersionIndex writes the version index of one unindexed file, at speed bytes a second. It
// returns false if there is nothing more to do.
func (s *Store) writeVersionIndex(ctx context.Context, speed rate.Limit) (more bool, err error) {
	s.maintenance.Lock()
	defer s.maintenance.Unlock()
	if err := s.mayWork(ctx); err != nil {
		return false, err
	}
	for _, src := range s.unindexed() {
		if !s.archive.IndexFits(src.size / 8) { // a guess, which may save a scan
			return false, nil
		}
		pace := rate.NewLimiter(speed, copySync)
		builder, read := versionindex.NewBuilder(src.size), 0
		err := s.scan(ctx, src, 0, func(e *versionindex.Entry) {
			builder.Add(e)
			if read += int(e.Length); read >= copyStep {
				_ = pace.WaitN(ctx, copyStep) // scan looks at ctx, too
				read = 0
			}
		})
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
		if !s.archive.IndexFits(int64(len(text))) {
			return false, nil
		}
		more, err = s.archive.WriteIndex(ctx, src.ident, text, pace)
		if more && src.seg != nil {
			src.seg.journal.drop()
		}
		s.archive.Trim()
		return more, err
	}
	return false, nil
}
