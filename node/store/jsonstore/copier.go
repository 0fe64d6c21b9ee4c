package jsonstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/time/rate"

	"ringkv/node/store"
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
	// maxGathered is how many bytes of lines are fetched in one pass over the run.
	maxGathered = 8 << 20
)

// A copier copies the live lines of a run of segments to a new one, in the order of their keys. It first scans the run
// and notes where those lines lie. It then sorts the notes, and fetches the lines, a few megabytes at a time.
type copier struct {
	s          *Store
	inRun      map[uint32]bool // ids of the segments of the run
	superseded []*leftOut      // the records that weren't copied, by segment: history retains them
	sifter     *sifter
	out        *segment
	live       []liveLine
	fromMemory []encodedLine // the lines of slots and rebuilt tombstones, which follow the live lines
	unpaced    int           // bytes of work since the last wait for the rate limit
	pace       *rate.Limiter
	// copies has the new location of each line, without the id of out.
	copies map[keydir.Position]keydir.Location

	blocked error           // names a current record that is damaged
	rebuilt map[string]bool // keys whose damaged tombstones were written from memory
}

// A liveLine is a line of the run that has to be copied. Its key shares the memory of the index.
type liveLine struct {
	key  string
	at   keydir.Position
	from keydir.Location
}

// An encodedLine is about what the index keeps at that position.
type encodedLine struct {
	at  keydir.Position
	raw []byte
}

func (c *copier) copyAll(ctx context.Context, run []*segment) error {
	var lines int64
	for _, seg := range run {
		lines += seg.liveLines.Load()
	}
	c.live = make([]liveLine, 0, lines)
	for _, seg := range run {
		if err := c.scan(ctx, seg); err != nil {
			return err
		}
		if c.blocked != nil {
			return c.blocked
		}
	}
	if err := c.writeLive(ctx); err != nil {
		return err
	}
	c.s.index.CopySlotLines(c.inRun, c.out.from, func(at keydir.Position, l jsonl.Line) {
		l.Pos = jsonl.Unbatched
		c.fromMemory = append(c.fromMemory, encodedLine{at, l.AppendTo(nil)})
	})
	if err := c.writeFromMemory(ctx); err != nil {
		return err
	}
	end := jsonl.Seal{Sealed: true, Lines: c.out.lines, MaxVersion: c.s.MaxVersion()}
	return c.write(ctx, jsonl.EncodeMeta(end))
}

// scan finds the live lines of a segment, and those that history retains.
func (c *copier) scan(ctx context.Context, seg *segment) error {
	in, left := jsonl.NewReader(salvagingReader{seg.file}, 0, seg.size.Load()), &leftOut{seg: seg}
	for {
		p, err := in.Next()
		work := p.Size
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
			if at, key, needed := c.s.index.Needed(p.Key, seg.locate(&p), c.out.from); needed {
				c.live = append(c.live, liveLine{key, at, seg.locate(&p)})
				work /= 2 // the other half paces its write
			} else {
				c.sifter.sift(left, &p)
			}
		}
		if p.Off > 0 && p.Kind != jsonl.KindSealed {
			left.allBytes += int64(p.Size)
		}
		if err := c.throttle(ctx, work); err != nil {
			return err
		}
	}
}

// throttle rate-limits compaction, so that writes stay fast. If there is far too much garbage, or
// the disk is full, room matters more, and there is no limit.
func (c *copier) throttle(ctx context.Context, work int) error {
	for c.unpaced += work; c.unpaced >= copyStep; c.unpaced -= copyStep {
		if c.s.Full() || c.s.behind() {
			c.unpaced = 0
			return ctx.Err()
		}
		if err := c.s.paceCompaction(ctx, c.pace, copyStep); err != nil {
			return err
		}
	}
	return nil
}

// writeLive writes the live lines in the order of their keys.
func (c *copier) writeLive(ctx context.Context) error {
	slices.SortFunc(c.live, func(a, b liveLine) int { return strings.Compare(a.key, b.key) })
	// A node with little memory has small segments.
	limit := int(min(max(c.s.options.SegmentBytes, copySync), maxGathered))
	var text []byte
	var lines []sought
	for len(c.live) > 0 {
		size := 0
		lines = lines[:0]
		for _, l := range c.live {
			if size > 0 && size+int(l.from.Size) > limit {
				break
			}
			lines = append(lines, sought{place: size, file: l.from.Seg, off: l.from.Off, size: l.from.Size})
			c.noteCopy(l.at, size, int(l.from.Size))
			size += int(l.from.Size)
		}
		c.live = c.live[len(lines):]
		text = slices.Grow(text[:0], size)[:size]
		if err := c.gather(ctx, lines, text); err != nil {
			return err
		}
		for piece := range slices.Chunk(text, copySync) {
			if err := c.throttle(ctx, len(piece)/2); err != nil {
				return err
			}
			if err := c.write(ctx, piece); err != nil {
				return err
			}
		}
	}
	return nil
}

// gather reads lines of the run to their places in text. A line that has gone bad since the scan blocks the copy, and the
// next scan finds it.
func (c *copier) gather(ctx context.Context, lines []sought, text []byte) (err error) {
	for ofSegment := range byFile(lines) {
		seg := c.s.segments.get(ofSegment[0].file)
		readLines(seg.file, ofSegment, func(place int, line []byte, readErr error) bool {
			body, isWhole := bytes.CutSuffix(line, []byte{'\n'})
			if readErr != nil || !isWhole || !jsonl.ChecksumHolds(body) {
				seg.blocked.Store(true)
				err = fmt.Errorf("%w: read %s: %w: check the disk", errBlocked, seg.name(), cmp.Or(readErr, store.ErrCorrupt))
				return false
			}
			copy(text[place:], line)
			err = ctx.Err()
			return err == nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) writeFromMemory(ctx context.Context) error {
	if len(c.fromMemory) == 0 {
		return nil
	}
	slices.SortFunc(c.fromMemory, func(a, b encodedLine) int { return bytes.Compare(a.raw, b.raw) })
	var text []byte
	for _, l := range c.fromMemory {
		c.noteCopy(l.at, len(text), len(l.raw))
		text = append(text, l.raw...)
	}
	return c.write(ctx, text)
}

// noteCopy records that a line will begin so many bytes behind the present end of the new segment.
func (c *copier) noteCopy(at keydir.Position, behindEnd, size int) {
	c.copies[at] = keydir.Location{Off: uint32(int(c.out.size.Load()) + behindEnd), Size: uint32(size)}
	c.out.lines++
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
