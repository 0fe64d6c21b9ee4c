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

	"ringkv/hashring/protocol/record"
	"ringkv/node/store/internal/ioerror"
	"ringkv/node/store/jsonstore/internal/retention"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// This file finds the keys that fill history. It reads the version index of each retained file once, and only while
// history is near its limit.

// countedShare bounds the memory of a census. In each file, a key counts only if it takes one part in so many of a
// full segment.
const countedShare = 128

// A census has the keys that take much of each retained file, by the file's ID. Store.maintenance guards it.
type census map[string]*fileCensus

// A fileCensus has the keys that take much of one file.
type fileCensus struct {
	size int64 // of the whole file
	keys map[string]keyUsage
	// examinedBytes is the size of the heavy keys' large values when thinning last looked at the file.
	examinedBytes int64
}

// A keyUsage describes the lines of one key in one file.
type keyUsage struct {
	bytes        int64
	largeBytes   int64          // of those lines that are indexedLine.isLarge
	firstWritten record.Version // the earliest indexedLine.written of a value
}

// heavyKeys returns the keys that take one part in heavyShare of the retained files, and of room if that is more. Each
// has its percentage of the files. ringkv's own keys are left out.
func (s *Store) heavyKeys(room int64) map[string]int {
	var total int64
	byKey := map[string]int64{}
	for _, counted := range s.census {
		total += counted.size
		for key, usage := range counted.keys {
			byKey[key] += usage.bytes
		}
	}
	heavy := map[string]int{}
	for key, bytes := range byKey {
		if bytes*heavyShare >= max(total, room) && !record.Reserved(key) {
			heavy[key] = int(100 * bytes / total)
		}
	}
	return heavy
}

// retainedSources returns the retained files, the oldest first.
func (s *Store) retainedSources() []*source {
	return slices.DeleteFunc(s.sources(), func(src *source) bool { return src.seg != nil })
}

// updateCensus counts the files that are new, and forgets those that are gone. A file that can't be read counts as
// empty, except that the next call tries again after an I/O error. The caller holds maintenance.
func (s *Store) updateCensus(ctx context.Context) error {
	least := min(s.options.SegmentBytes, s.maxHistoryBytes()) / countedShare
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
		if errors.Is(err, errMoved) {
			continue
		}
		if err != nil {
			s.log.Warn("can't tell which keys fill a file of history", "file", src.name(), "error", err)
		}
		if !ioerror.IsDiskFault(err) && !ioerror.IsTransient(err) {
			s.census[src.ident] = &fileCensus{size: src.size, keys: keys}
		}
	}
	maps.DeleteFunc(s.census, func(id string, _ *fileCensus) bool { return !isRetained[id] })
	return nil
}

func usageOf(lines []indexedLine) (usage keyUsage) {
	for _, l := range lines {
		usage.bytes += int64(l.length)
		if l.isLarge {
			usage.largeBytes += int64(l.length)
		}
		isFirst := usage.firstWritten.IsZero() || usage.firstWritten.After(l.written)
		if isFirst && !l.isDeleted {
			usage.firstWritten = l.written
		}
	}
	return usage
}

// An indexedLine is what a version index says of one line.
type indexedLine struct {
	off, length uint32
	version     record.Version
	written     record.Version // when a client wrote the value; before version if it was stored again
	isLarge     bool           // it still has a value for which mayDrop is true
	isDeleted   bool
	isVoid      bool
}

func indexedLineOf(e *versionindex.Entry) indexedLine {
	return indexedLine{off: e.Off, length: e.Length, version: e.Version, written: cmp.Or(e.Origin, e.Version),
		isLarge: mayDrop(e.Size, e.Lock) && !e.LacksValue(), isDeleted: e.Deleted, isVoid: e.Void}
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
		// A line with an Origin has two entries, of which the later one stays.
		slices.SortFunc(lines, func(a, b indexedLine) int {
			return cmp.Or(cmp.Compare(a.off, b.off), b.version.Compare(a.version))
		})
		fn(key, slices.CompactFunc(lines, func(a, b indexedLine) bool { return a.off == b.off }))
		lines = lines[:0]
	}
	err := s.eachEntry(ctx, src, func(e *versionindex.Entry) {
		if e.Key != key {
			endKey()
			key = strings.Clone(e.Key)
		}
		if !e.NoValue {
			lines = append(lines, indexedLineOf(e))
		}
	})
	if err == nil {
		endKey()
	}
	return err
}

// eachEntry calls fn with the entries of a retained file, sorted by key and version. If the file has no version index
// yet, it builds one.
func (s *Store) eachEntry(ctx context.Context, src *source, fn func(*versionindex.Entry)) (err error) {
	pace := s.historyPace()
	each := func(in io.ReaderAt, size int64) error {
		index, err := versionindex.NewReader(in, size)
		if err != nil {
			return err
		}
		return index.Each(fn)
	}
	if !s.archive.HasIndex(src.ident) {
		builder := new(versionindex.Builder)
		if err := s.scan(ctx, src, 0, paced(ctx, pace, builder.Add)); err != nil {
			return err
		}
		text := builder.Finish()
		if err := s.keepIndex(ctx, src.ident, text, pace); err != nil {
			return err
		}
		return each(bytes.NewReader(text), int64(len(text)))
	}
	defer func() {
		if isDamage(err) && ctx.Err() == nil {
			err = s.discardIndex(src, err)
		}
	}()
	f, err := s.archive.Open(retention.IndexName(src.ident))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	return each(pacedReader{ctx, f, pace}, size)
}

// keepIndex stores the version index of a retained file if it fits, which spares the indexer and queries a scan.
func (s *Store) keepIndex(ctx context.Context, id string, text []byte, pace *rate.Limiter) error {
	if s.Failed() != nil || !s.hasSpaceForIndex(int64(len(text))) {
		return nil
	}
	_, err := s.archive.WriteIndex(ctx, id, text, pace)
	return err
}

// discardIndex deletes a version index that can't be read. It returns errMoved if the next attempt can do without it.
func (s *Store) discardIndex(src *source, cause error) error {
	s.log.Warn("a version index can't be used and is rebuilt", "file", retention.IndexName(src.ident), "error", cause)
	s.archive.RemoveIndex(src.ident)
	if s.archive.HasIndex(src.ident) {
		return cause
	}
	return errMoved
}

// historyPace returns the rate limit for reading one retained file. Compaction waits meanwhile, so there is no limit
// if that is far behind.
func (s *Store) historyPace() *rate.Limiter {
	if s.behind() {
		return rate.NewLimiter(rate.Inf, 0)
	}
	return s.newPace(fastBackgroundRate, copySync)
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
