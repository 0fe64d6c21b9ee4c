package jsonstore

import (
	"context"
	"errors"
	"io/fs"

	"golang.org/x/time/rate"

	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/keydir"
)

const hintLimit = 1 << 30

// writeHints writes the hints that are missing, at speed bytes a second. The caller holds maintenance, and
// commit if the active segment is among them. Without a hint the next Open is slower, and nothing else.
func (s *Store) writeHints(ctx context.Context, segs []*segment, speed rate.Limit) error {
	pace := s.newPace(speed, copySync)
	for _, seg := range segs {
		if s.Failed() != nil || s.nearlyFull() || ctx.Err() != nil {
			return ctx.Err()
		}
		if isStale := seg.hintIsStale.Swap(false); !isStale && seg.hinted == seg.size.Load() {
			continue
		}
		h := keydir.Hint{
			SegmentID: seg.ident, Size: seg.size.Load(), Batch: seg.batch, Lines: seg.lines,
			Sealed: seg.sealed, Newest: s.MaxVersion(),
		}
		err := disk.WriteChunks(s.disk, hintName(seg.number), func(yield func([]byte) bool) {
			for chunk := range s.index.HintFile(seg.id, h) {
				_ = pace.WaitN(ctx, min(len(chunk), copySync)) // once ctx is done, the rest goes unpaced
				if !yield(chunk) {
					return
				}
			}
		})
		if errors.Is(err, disk.ErrSync) {
			return s.fail("write a hint file", err)
		}
		if err != nil {
			s.log.Warn("can't write a hint file: the next start will be slower",
				"file", hintName(seg.number), "error", err)
			continue
		}
		seg.hinted = h.Size
		s.options.At(PointHintWritten)
	}
	return nil
}

// loadHint returns the hint of a segment, nil if there is none that can be used. Any error is the
// disk's.
func (s *Store) loadHint(seg *segment) (*keydir.Hint, error) {
	name := hintName(seg.number)
	b, err := disk.ReadFile(s.disk, name, hintLimit)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil && !isDamage(err) {
		return nil, err
	}
	h := keydir.DecodeHint(b)
	if h == nil {
		s.log.Warn("a hint file can't be used and is rebuilt", "file", name)
	} else if h.SegmentID != seg.ident { // the segment was compacted since
		return nil, nil
	}
	return h, nil
}
