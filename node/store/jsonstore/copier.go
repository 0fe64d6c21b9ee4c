package jsonstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/time/rate"

	"ringkv/node/store/internal/reserve"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/keydir"
)

const (
	// Compaction reads so many bytes a second. A higher rate makes writes slower.
	compactRate = 8 << 20
	// fastBackgroundRate paces hint files and the scans of a backfill, for which no client waits.
	fastBackgroundRate = 4 * compactRate
	copyStep           = 64 << 10 // bytes read between two waits for the rate limit
	copySync           = 1 << 20  // bytes written at a time: a large sync would hold up a writer's
)

// A copier copies the live lines of a run of segments to a new one.
type copier struct {
	s          *Store
	inRun      map[uint32]bool // ids of the segments of the run
	superseded []*leftOut      // the records that weren't copied, by segment: history retains them
	sifter     *sifter
	out        *segment
	lines      []copied // lines that wait for the next flush
	size       int      // bytes in lines
	read       int      // bytes read since the last throttle
	pace       *rate.Limiter
	// copies has the new location of each line, without the id of out.
	copies map[keydir.Position]keydir.Location

	blocked error           // names a current record that is damaged
	rebuilt map[string]bool // keys whose damaged tombstones were written from memory
}

// A copied line is about what the index keeps at that position.
type copied struct {
	at  keydir.Position
	raw []byte
}

func (c *copier) copyAll(ctx context.Context, run []*segment) error {
	for _, seg := range run {
		if err := c.copyRecords(ctx, seg); err != nil {
			return err
		}
		if c.blocked != nil {
			return c.blocked
		}
	}
	c.s.index.CopySlotLines(c.inRun, c.out.from, func(at keydir.Position, l jsonl.Line) {
		l.Pos = jsonl.Unbatched
		c.add(at, l.AppendTo(nil))
	})
	if err := c.flush(ctx); err != nil {
		return err
	}
	end := jsonl.Seal{Sealed: true, Lines: c.out.lines, MaxVersion: c.s.MaxVersion()}
	return c.write(ctx, jsonl.EncodeMeta(end))
}

func (c *copier) copyRecords(ctx context.Context, seg *segment) error {
	in, left := jsonl.NewReader(salvagingReader{seg.file}, 0, seg.size.Load()), &leftOut{seg: seg}
	for {
		p, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			if left.whole || left.bytes > 0 {
				c.superseded = append(c.superseded, left)
			}
			return nil
		case err != nil:
			seg.blocked.Store(true)
			return fmt.Errorf("%w: read %s: %w: check the disk", errBlocked, seg.name(), err)
		case p.Off == 0 && jsonl.ChecksumHolds(p.Raw[:p.Size-1]): // the header; damage there may cover records, too
		case p.Kind == jsonl.KindForeign:
			return jsonl.ForeignError(seg.name(), p.End())
		case !p.OK: // damaged garbage doesn't matter, nor do lines about slots
			c.skipDamage(seg, seg.locate(&p))
			left.whole = true
		case p.Kind == jsonl.KindRecord:
			if !c.copyRecord(p.Key, p.Raw, seg.locate(&p)) {
				c.sifter.sift(left, &p)
			}
		}
		if p.Off > 0 && p.Kind != jsonl.KindSealed {
			left.allBytes += int64(p.Size)
		}
		if c.size >= copySync {
			if err := c.flush(ctx); err != nil {
				return err
			}
		}
		if c.read += p.Size; c.read >= copyStep {
			if err := c.throttle(ctx); err != nil {
				return err
			}
		}
	}
}

// copyRecord copies the line of a key that lies at from, if it's needed, and reports whether it is.
func (c *copier) copyRecord(key string, raw []byte, from keydir.Location) bool {
	at, needed := c.s.index.Needed(key, from, c.out.from)
	if needed {
		c.add(at, raw)
	}
	return needed
}

func (c *copier) add(at keydir.Position, raw []byte) {
	c.lines = append(c.lines, copied{at, bytes.Clone(raw)})
	c.size += len(raw)
	c.out.lines++
}

// throttle rate-limits compaction, so that writes stay fast. If there is far too much garbage, or
// the disk is full, room matters more, and there is no limit.
func (c *copier) throttle(ctx context.Context) error {
	for ; c.read >= copyStep; c.read -= copyStep {
		if c.s.Full() || c.s.behind() {
			c.read = 0
			return ctx.Err()
		}
		if err := c.pace.WaitN(ctx, copyStep); err != nil {
			return err
		}
	}
	return nil
}

// flush writes what was gathered, in the order of the keys: then a list reads many lines at once.
func (c *copier) flush(ctx context.Context) error {
	slices.SortFunc(c.lines, func(a, b copied) int { return bytes.Compare(a.raw, b.raw) })
	all, from := make([]byte, 0, c.size), int(c.out.size.Load())
	for _, l := range c.lines {
		c.copies[l.at] = keydir.Location{Off: uint32(from + len(all)), Size: uint32(len(l.raw))}
		all = append(all, l.raw...)
	}
	c.lines, c.size = nil, 0
	return c.write(ctx, all)
}

// write adds b to the new segment.
func (c *copier) write(ctx context.Context, b []byte) error {
	if err := c.s.mayWork(ctx); err != nil {
		return err
	}
	at := c.out.size.Load()
	if err := c.s.reserve.Write(reserve.Compaction, c.out.file, b, at); err != nil {
		return refused(err)
	}
	c.out.size.Store(at + int64(len(b)))
	if err := c.out.file.Sync(); err != nil {
		return c.s.fail("sync "+c.out.name(), err)
	}
	return nil
}
