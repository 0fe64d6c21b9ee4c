package jsonstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/node/store/disk"
)

// errCatalog says that a catalog can't be read. It can be made again.
var errCatalog = errors.New("the list of keys is damaged")

// A search reads a catalog. It isn't for concurrent use.
type search struct {
	in      io.ReaderAt
	changes int64 // where the blocks with changes end
	top     int64
	end     int64 // of all blocks
	buf     []byte
	key     []byte // the last one that was read
	keys    int    // how many the last block has
	// outdated is set once a search finds that the catalog doesn't name its blocks' newest versions.
	outdated bool
}

func newSearch(in io.ReaderAt, size int64) (*search, error) {
	end := make([]byte, endBytes)
	if err := disk.ReadFull(in, end, max(0, size-int64(endBytes))); err != nil {
		return nil, fmt.Errorf("%w: %w", errCatalog, err)
	}
	text, sum := end[:endBytes-4], order.Uint32(end[endBytes-4:])
	s := &search{in: in, changes: int64(order.Uint32(end)), top: int64(order.Uint32(end[4:])),
		end: size - int64(endBytes)}
	if string(text[8:]) != catalogEnd || crc32.Checksum(text, castagnoli) != sum ||
		s.changes > s.end || s.top > s.end {
		return nil, errCatalog
	}
	return s, nil
}

// ask tells the answer what it wants to know.
func (s *search) ask(ctx context.Context, a *answer) error {
	if a.selects != nil && a.Filter == past.Changed && s.end > 0 {
		_, err := s.askChanged(ctx, a, s.top)
		return err
	}
	at, err := s.find(a.start())
	for more := true; more && err == nil && at < s.changes; {
		var last *change
		at, err = s.read(at, func(c *change) bool {
			more, last = a.take(c), c
			return more
		})
		// Thousands of versions of this key, or of keys after it, may not count.
		if more && err == nil && (s.keys == 1 || last != nil && a.omits(last.Key)) {
			var next int64
			next, err = s.find(a.skip(last))
			at = max(at, next)
		}
		err = errors.Join(err, ctx.Err())
	}
	return err
}

// askChanged is ask for the block at an offset and those below it. It skips blocks in which nothing
// is later than From, and reports whether later blocks may count.
func (s *search) askChanged(ctx context.Context, a *answer, at int64) (more bool, err error) {
	more = true
	if at < s.changes {
		_, err = s.read(at, func(c *change) bool {
			more = a.take(c)
			return more
		})
		return more, errors.Join(err, ctx.Err())
	}
	var below []int64
	start := a.start()
	_, err = s.read(at, func(c *change) bool {
		if start.Compare(past.Place{Key: c.Key, Version: c.Version}) >= 0 {
			below = below[:0] // these blocks end before the start
		}
		s.outdated = s.outdated || c.Origin.IsZero()
		if c.Origin.IsZero() || c.Origin.After(a.From) {
			below = append(below, int64(c.off))
		}
		return !a.ends(c)
	})
	for i := 0; i < len(below) && more && err == nil; i++ {
		if below[i] >= at {
			return false, errCatalog
		}
		more, err = s.askChanged(ctx, a, below[i])
	}
	return more, err
}

// each tells fn all changes.
func (s *search) each(fn func(*change)) (err error) {
	for at := int64(0); err == nil && at < s.changes; {
		at, err = s.read(at, func(c *change) bool {
			fn(c)
			return true
		})
	}
	return err
}

// find returns where the block with the last change up to p begins, or the first one.
func (s *search) find(p past.Place) (int64, error) {
	at := s.top
	for at >= s.changes && s.end > 0 {
		below := at
		_, err := s.read(at, func(c *change) bool {
			if below < at && p.Compare(past.Place{Key: c.Key, Version: c.Version}) < 0 {
				return false
			}
			below = int64(c.off)
			return true
		})
		if err != nil || below >= at {
			return 0, errors.Join(errCatalog, err)
		}
		at = below
	}
	return at, nil
}

// read tells fn the changes of the block at an offset, until fn returns false. It returns where the
// next block begins. fn gets the same change again and again, which is valid until the next read.
func (s *search) read(at int64, fn func(*change) bool) (next int64, err error) {
	b, err := s.block(at, blockBytes)
	if err != nil {
		return 0, err
	}
	next = at + blockHead + int64(len(b.rest))
	s.key, s.keys = s.key[:0], 0
	var c change
	for len(b.rest) > 0 {
		same, more := b.uint(), b.uint()
		if same > uint64(len(s.key)) {
			return 0, errCatalog
		}
		if s.keys == 0 || more > 0 || same < uint64(len(s.key)) {
			s.keys++
		}
		s.key = append(s.key[:same], b.take(more)...)
		c = b.change()
		if c.Key = stringOf(s.key); b.bad {
			return 0, errCatalog
		}
		if !fn(&c) {
			break
		}
	}
	return next, nil
}

// block reads the block at an offset. It tries with so many bytes.
func (s *search) block(at, length int64) (*parser, error) {
	n := int(min(length, s.end-at))
	s.buf = slices.Grow(s.buf[:0], n)[:n]
	if err := disk.ReadFull(s.in, s.buf, at); err != nil {
		return nil, fmt.Errorf("%w: %w", errCatalog, err)
	}
	if len(s.buf) < blockHead {
		return nil, errCatalog
	}
	whole := blockHead + int64(order.Uint32(s.buf))
	if whole > length && whole <= s.end-at {
		return s.block(at, whole)
	}
	if whole > int64(len(s.buf)) ||
		crc32.Checksum(s.buf[blockHead:whole], castagnoli) != order.Uint32(s.buf[4:]) {
		return nil, errCatalog
	}
	return &parser{rest: s.buf[blockHead:whole]}, nil
}

// A parser takes bytes apart. It is bad once there were too few.
type parser struct {
	rest []byte
	bad  bool
}

// change reads what appendRest writes.
func (p *parser) change() (c change) {
	c.Version = p.version()
	flags := p.uint()
	c.none, c.Damaged = flags/changeRank == 0, flags/changeRank == 1
	c.Deleted = flags&changeDeleted > 0
	c.off, c.length, c.Size = uint32(p.uint()), uint32(p.uint()), int(p.uint())
	if flags&changeOrigin > 0 {
		c.Origin = p.version()
	}
	if flags&changeExpires > 0 {
		c.Expires = int64(p.uint())
	}
	if flags&changeNewest > 0 {
		c.newest = p.version()
	}
	return c
}

func (p *parser) take(n uint64) []byte {
	if n > uint64(len(p.rest)) {
		*p = parser{bad: true}
		return nil
	}
	out := p.rest[:n]
	p.rest = p.rest[n:]
	return out
}

func (p *parser) uint() uint64 {
	v, n := binary.Uvarint(p.rest)
	p.bad = p.bad || n <= 0
	p.take(uint64(max(n, 0)))
	return v
}

func (p *parser) version() record.Version {
	if b := p.take(16); b != nil {
		return readOrdered(b)
	}
	return record.Version{}
}
