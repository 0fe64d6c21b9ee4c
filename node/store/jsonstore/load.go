package jsonstore

import (
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/keydir"
)

// loadAll reads the segments into the index, in order. If a line is missing and nobody knows what
// it said, the error is store.ErrLost.
func (s *Store) loadAll(files []*file) error {
	unlisted := math.MaxInt
	for i, f := range files {
		l := &loader{s: s, f: f, last: i == len(files)-1, unlisted: unlisted}
		l.alone = i == len(files)-2 && files[i+1].empty()
		err := l.load()
		if errors.Is(err, store.ErrLost) && s.options.ReadOnly {
			s.partial, err = true, nil
		}
		if err != nil {
			return fmt.Errorf("load %s: %w", f.name(), err)
		}
		s.active, unlisted = f.segment, l.unlisted
	}
	if slot, at, bad := s.index.BadState(); bad && !s.options.ReadOnly {
		return fmt.Errorf("%w: the state of slot %d in %s at byte %d can't be read",
			store.ErrLost, slot, s.segments.get(at.Seg).name(), at.Off)
	}
	return nil
}

// A loader reads one segment into the index.
type loader struct {
	s     *Store
	f     *file
	last  bool
	alone bool // the next segment has no lines yet, so it doesn't prove that the seal is durable
	*jsonl.Recovery

	seal     *jsonl.Seal
	sealAt   int64
	unlisted int // the first segment with lines that its hint left out: see keydir.Index.Put
}

func (l *loader) load() error {
	from, err := l.useHint()
	if err != nil {
		return err
	}
	if err := l.scan(from); err != nil {
		return err
	}
	if !l.last {
		l.finishSealed(from)
	}
	switch {
	case l.Lost >= 0:
		return fmt.Errorf("%w: a line at byte %d can't be read", store.ErrLost, l.Lost)
	case l.last:
		return l.cutTornEnd(from)
	case l.alone && l.seal != nil && !l.s.options.ReadOnly:
		return l.rewrite(l.sealAt, l.f.bytes)
	}
	return nil
}

// useHint loads what the segment's hint lists, and returns where the rest begins.
func (l *loader) useHint() (int64, error) {
	f := l.f
	l.Recovery = jsonl.NewRecovery(0, f.body, l.put)
	if l.s.options.ReadOnly { // it only makes an Open faster, if nothing is missing
		return f.body, nil
	}
	h, err := l.s.loadHint(f.segment)
	if err != nil || h == nil {
		return f.body, err
	}
	switch {
	case h.Size > f.bytes:
		return 0, fmt.Errorf("%w (it had %d bytes and now has %d)", ErrMissing, h.Size, f.bytes)
	case h.Sealed && l.last:
		return 0, fmt.Errorf("%w (there is no %s)", ErrMissing, segmentName(f.number+1))
	}
	end := make([]byte, 1)
	if err := disk.ReadFull(f.file, end, h.Size-1); err != nil || end[0] != '\n' {
		return f.body, err // somebody has changed the segment, so the hint's places are wrong
	}
	listed := l.s.index.LoadHint(f.id, h, l.reportDamage)
	if listed < h.Lines {
		l.unlisted = min(l.unlisted, f.number)
	}
	l.s.observe(h.Newest)
	f.lines, f.batch, f.hinted, f.segment.sealed = h.Lines, h.Batch, h.Size, h.Sealed
	l.Recovery = jsonl.NewRecovery(h.Batch, h.Size, l.put)
	return h.Size, nil
}

// scan reads the lines from an offset on.
func (l *loader) scan(from int64) error {
	in := jsonl.NewReader(l.f.file, from, l.f.bytes)
	for {
		p, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case p.Kind == jsonl.KindForeign:
			return jsonl.ForeignError(l.f.name(), p.End())
		case p.Kind == jsonl.KindSealed && p.End() == l.f.bytes:
			end := p.Seal
			l.seal, l.sealAt = &end, p.Off
		case p.Kind == jsonl.KindSealed:
			l.MarkGap(p.Off)
		case !l.f.compacted:
			l.Feed(p)
		case !p.HeadOK || l.twice(&p):
			l.Lost = p.Off
		default:
			l.put(p)
		}
	}
}

// twice reports whether the segment, which was compacted, already had a line of the same key.
// Perhaps this one stands in the place of another.
func (l *loader) twice(p *jsonl.Piece) bool { return l.s.index.Locate(&p.Line).Seg == l.f.id }

// put puts a line that counts into the index.
func (l *loader) put(p jsonl.Piece) {
	l.f.lines++
	l.s.observe(p.Newest())
	if p.OnlyInHistory() {
		if !p.OK {
			l.f.damaged.Store(true)
		}
		return
	}
	at := l.f.locate(&p)
	l.s.index.Put(&p.Line, at, min(l.f.number, l.unlisted))
	if !p.OK {
		l.reportDamage(&p.Line, at)
	}
}

// reportDamage counts and logs a damaged line, and has compaction rewrite its segment.
func (l *loader) reportDamage(ln *jsonl.Line, at keydir.Location) {
	l.f.damaged.Store(true)
	if ln.Kind == jsonl.KindRecord {
		l.s.damaged.Add(1)
		l.s.log.Error("a value is damaged on disk: this node refuses its key until another "+
			"replica has repaired it", "key", strings.Clone(ln.Key), "file", l.f.name(),
			"offset", at.Off)
	}
}

// finishSealed ends a segment that was full: every byte of it was durable.
func (l *loader) finishSealed(from int64) {
	f := l.f
	l.Finish()
	f.size.Store(f.bytes)
	f.batch = l.Batch
	if f.segment.sealed && from == f.bytes {
		return // the hint has vouched for all of it
	}
	f.segment.sealed = true
	if l.seal == nil || l.seal.Lines != f.lines { // lines are missing without a trace
		l.Lost = max(l.Lost, l.End)
		return
	}
	l.s.observe(l.seal.MaxVersion)
}

// cutTornEnd ends the segment that will be written to.
func (l *loader) cutTornEnd(from int64) error {
	f := l.f
	f.size.Store(l.Good)
	f.batch = l.Whole
	if l.s.options.ReadOnly {
		return nil
	}
	if l.Good < f.bytes {
		l.s.log.Warn("the last write before a crash was torn and is cut off",
			"file", f.name(), "offset", l.Good, "bytes", f.bytes-l.Good)
		if err := f.file.Truncate(l.Good); err != nil {
			return fmt.Errorf("cut off what was torn: %w", err)
		}
		if err := f.file.Sync(); err != nil {
			return fmt.Errorf("sync: %w", err)
		}
		l.s.options.At(PointRecoverCut)
		return nil
	}
	start := max(l.Start, from)
	if start == f.body { // a process that was killed may not have synced the header either
		start = 0
	}
	return l.rewrite(start, l.Good)
}

// rewrite writes the last batch once more. Its sync may have failed before the restart. Then the
// kernel may still show bytes that never reached the disk, and a later sync succeeds without them.
func (l *loader) rewrite(from, to int64) error {
	if from >= to {
		return nil
	}
	b := make([]byte, to-from)
	if err := disk.ReadFull(l.f.file, b, from); err != nil {
		return err
	}
	if _, err := l.f.file.WriteAt(b, from); err != nil {
		return fmt.Errorf("write the last batch again: %w", err)
	}
	if err := l.f.file.Sync(); err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	return nil
}
