package jsonstore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/keydir"
	"ringkv/node/store/jsonstore/internal/retention"
)

// This file connects the log to package retention. Reads of history are in pointintime.go.

// newArchive sets up retention. From then on, the store evicts history when the disk is full.
func (s *Store) newArchive() {
	o := &s.options
	s.census = census{}
	s.archive = retention.New(retention.Options{Disk: s.disk, Clock: s.clock, Log: s.log, Fail: s.fail,
		Period: o.History, MaxBytes: o.HistoryBytes, Room: o.HistoryRoom, Began: o.HistoryBegan})
	if o.History > 0 && !o.ReadOnly {
		s.disk = s.archive.EvictingDisk()
	}
}

// startHistory resumes history as the last process left it.
func (s *Store) startHistory() {
	s.lastSlotDrop.Store(new(s.active.made)) // each drop begins a segment
	s.archive.Start(madeFile, s.segments.idents())
	s.beginHistory()
}

// beginHistory lets history begin, unless some segments have to be rewritten first.
func (s *Store) beginHistory() {
	if s.options.History > 0 && !slices.ContainsFunc(s.segments.list(), s.predatesHistory) {
		s.archive.Begin(s.MaxVersion().IsZero())
	}
}

// predatesHistory reports whether a program that keeps no history has written to a segment. The
// segment may then hold values whose tombstones were collected without a trace, so compaction has
// to rewrite it.
func (s *Store) predatesHistory(seg *segment) bool {
	return s.options.History > 0 && seg.made.Before(s.options.HistoryBegan)
}

// A leftOut is the records of a segment that compaction hasn't copied.
//
// History retains the whole segment only if they are half of it. Otherwise it gets an extract of them.
// Erasure compacts segments with a single old value, whose live lines would soon exceed HistoryBytes, and
// so evict all history.
type leftOut struct {
	seg   *segment
	whole bool              // the segment is retained as it is
	lines []keydir.Location // incomplete once whole is set
	bytes int64             // total size of lines
}

func (l *leftOut) add(at keydir.Location) {
	if !l.whole {
		l.lines, l.bytes = append(l.lines, at), l.bytes+int64(at.Size)
		l.whole = l.bytes >= l.seg.size.Load()/2
	}
}

// retain adds old values to the archive. Compaction calls it before it replaces their segments.
func (s *Store) retain(superseded []*leftOut) error {
	if s.options.History == 0 {
		return nil
	}
	files := make([]retention.Segment, len(superseded))
	for i, l := range superseded {
		seg := l.seg
		files[i] = retention.Segment{Name: seg.name(), Number: seg.number, ID: seg.ident,
			Made: seg.made, Size: seg.size.Load()}
		if l.whole {
			continue
		}
		var err error
		if files[i].Extract, err = s.extract(l); err != nil {
			return fmt.Errorf("read the old values in %s: %w", seg.name(), err)
		}
	}
	return s.archive.Retain(files)
}

// extract returns a file with the lines that were left out. It has the segment's time, and so is valid
// for the same slots.
func (s *Store) extract(l *leftOut) (*retention.Extract, error) {
	h := s.newHeader(l.seg.made)
	h.Format, h.From, h.Segment, h.Compacted = l.seg.format, l.seg.from, l.seg.number, true
	text := slices.Grow(jsonl.EncodeMeta(h), int(l.bytes))
	for _, at := range l.lines {
		from := len(text)
		text = text[:from+int(at.Size)]
		if err := disk.ReadFull(l.seg.file, text[from:], int64(at.Off)); err != nil {
			return nil, err
		}
	}
	return &retention.Extract{ID: h.ID, Text: text}, nil
}

// KeepPast implements store.Store: it backfills history.
func (s *Store) KeepPast(
	ctx context.Context, since time.Time, lines iter.Seq2[store.OldLine, error],
) (made time.Time, err error) {
	b := s.archive.NewBackfill(since, s.options.SegmentBytes, s.newHeader, func() { s.trimHistoryIfIdle(ctx) })
	thinner := backfillThinner{s: s}
	for l, problem := range lines {
		if s.options.NoLocks {
			if l.Lock = nil; record.IsDecisionKey(l.Key) { // see withoutLocks
				l.Deleted, l.Size, l.Value = true, 0, nil
			}
		}
		if err = errors.Join(problem, s.mayWork(ctx)); err == nil && l.Lock != nil && !s.Upgraded() {
			err = s.Apply(store.Batch{Upgrade: true})
		}
		if err == nil {
			thinner.thin(&l)
			err = b.Add(l)
		}
		if err != nil {
			break
		}
	}
	if err == nil {
		err = b.Commit()
	}
	if err != nil {
		b.Abort()
	}
	s.background.wake() // to write version indexes
	return b.Made(), err
}
