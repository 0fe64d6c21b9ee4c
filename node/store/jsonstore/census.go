package jsonstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"golang.org/x/time/rate"

	"ringkv/node/store/jsonstore/internal/retention"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// This file finds the keys that fill history. It reads the version index of each retained file once, and only while
// history is near its limit.

// countedShare bounds the memory of a census. In each file, a key counts only if it takes one part in so many of a
// full segment.
const countedShare = 128

// A census has the keys that take much of each retained file, by the file's ID. Store.maintenance guards it.
type census map[string]map[string]keyUsage

// A keyUsage describes the lines of one key in one file.
type keyUsage struct {
	bytes int64
}

// bytesByKey returns how much each key takes in all files together.
func (c census) bytesByKey() map[string]int64 {
	total := map[string]int64{}
	for _, keys := range c {
		for key, usage := range keys {
			total[key] += usage.bytes
		}
	}
	return total
}

// retainedSources returns the retained files, the oldest first.
func (s *Store) retainedSources() []*source {
	return slices.DeleteFunc(s.sources(), func(src *source) bool { return src.seg != nil })
}

// updateCensus counts the files that are new, and forgets those that are gone. A file that can't be read counts as
// empty. The caller holds maintenance.
func (s *Store) updateCensus(ctx context.Context) error {
	least := min(s.options.SegmentBytes, s.options.HistoryBytes) / countedShare
	isRetained := map[string]bool{}
	for _, src := range s.retainedSources() {
		isRetained[src.ident] = true
		if s.census[src.ident] != nil {
			continue
		}
		keys := map[string]keyUsage{}
		err := s.eachKey(ctx, src, func(key string, lines []indexedLine) {
			if usage := usageOf(lines); usage.bytes >= least {
				keys[key] = usage
			}
		})
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil && !errors.Is(err, errMoved) {
			s.log.Warn("can't tell which keys fill a file of history", "file", src.name(), "error", err)
		}
		s.census[src.ident] = keys
	}
	maps.DeleteFunc(s.census, func(id string, _ map[string]keyUsage) bool { return !isRetained[id] })
	return nil
}

func usageOf(lines []indexedLine) (usage keyUsage) {
	for _, l := range lines {
		usage.bytes += int64(l.length)
	}
	return usage
}

// An indexedLine is what a version index says of one line.
type indexedLine struct {
	off, length uint32
}

// eachKey calls fn with the lines of each key in a retained file, in the order of the file. They are valid during the
// call.
func (s *Store) eachKey(ctx context.Context, src *source, fn func(key string, lines []indexedLine)) error {
	var key string
	var lines []indexedLine
	endKey := func() {
		if len(lines) == 0 {
			return
		}
		// A line with an Origin has two entries. The stable sort keeps that of the Origin first.
		slices.SortStableFunc(lines, func(a, b indexedLine) int { return cmp.Compare(a.off, b.off) })
		fn(key, slices.CompactFunc(lines, func(a, b indexedLine) bool { return a.off == b.off }))
		lines = lines[:0]
	}
	err := s.eachEntry(ctx, src, func(e *versionindex.Entry) {
		if e.Key != key {
			endKey()
			key = strings.Clone(e.Key)
		}
		lines = append(lines, indexedLine{off: e.Off, length: e.Length})
	})
	if err == nil {
		endKey()
	}
	return err
}

// eachEntry calls fn with the entries of a retained file, sorted by key and version. If the file has no version index
// yet, it builds one in memory.
func (s *Store) eachEntry(ctx context.Context, src *source, fn func(*versionindex.Entry)) (err error) {
	pace := s.historyPace()
	each := func(in io.ReaderAt, size int64) error {
		index, err := versionindex.NewReader(in, size)
		if err != nil {
			return err
		}
		return index.Each(fn)
	}
	f, err := s.archive.Open(retention.IndexName(src.ident))
	if err != nil {
		builder := new(versionindex.Builder)
		if err := s.scan(ctx, src, 0, paced(ctx, pace, builder.Add)); err != nil {
			return err
		}
		text := builder.Finish()
		return each(bytes.NewReader(text), int64(len(text)))
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	return each(pacedReader{ctx, f, pace}, size)
}

// historyPace returns the rate limit for reading one retained file. Compaction waits meanwhile, so there is no limit
// if that is far behind.
func (s *Store) historyPace() *rate.Limiter {
	if s.behind() {
		return rate.NewLimiter(rate.Inf, 0)
	}
	return rate.NewLimiter(fastBackgroundRate, copySync)
}

// A pacedReader keeps to a rate limit, and fails once ctx is done.
type pacedReader struct {
	ctx  context.Context
	in   io.ReaderAt
	pace *rate.Limiter
}

// ReadAt implements io.ReaderAt.
func (r pacedReader) ReadAt(p []byte, off int64) (int, error) {
	if err := r.pace.WaitN(r.ctx, min(len(p), copySync)); err != nil {
		return 0, err
	}
	return r.in.ReadAt(p, off)
}
