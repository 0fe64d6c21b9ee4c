package versionindex

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// ErrUnusable is returned for an index that can't be read. The index can be rebuilt from its
// segment.
var ErrUnusable = errors.New("the version index is damaged")

// A Reader searches one version index. It isn't safe for concurrent use.
type Reader struct {
	in      io.ReaderAt
	dataEnd int64 // where the data blocks end
	root    int64 // offset of the root block
	end     int64 // where the footer begins
	buf     []byte
	key     []byte // the last key that was read
	keys    int    // distinct keys read from the last block
	// outdated is set once a search finds that the index blocks lack the newest versions.
	outdated bool
	// lacksOldest is the same for the oldest versions, which aren't worth a new index.
	lacksOldest bool
}

// NewReader reads and checks the footer of an index of the given size.
func NewReader(in io.ReaderAt, size int64) (*Reader, error) {
	end := make([]byte, footerBytes)
	if err := disk.ReadFull(in, end, max(0, size-int64(footerBytes))); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnusable, err)
	}
	text, sum := end[:footerBytes-4], order.Uint32(end[footerBytes-4:])
	r := &Reader{in: in, dataEnd: int64(order.Uint32(end)), root: int64(order.Uint32(end[4:])),
		end: size - int64(footerBytes)}
	if string(text[8:]) != footerMagic || crc32.Checksum(text, castagnoli) != sum ||
		r.dataEnd > r.end || r.root > r.end {
		return nil, ErrUnusable
	}
	return r, nil
}

// Size returns the size of all blocks.
func (r *Reader) Size() int64 { return r.end }

// Outdated reports whether a search has found that the index names no newest versions. Such an
// index gives the same results, but a search for changed keys reads all of it.
func (r *Reader) Outdated() bool { return r.outdated }

// Search gives the collector the entries that its query needs, and skips blocks without any.
func (r *Reader) Search(ctx context.Context, c *Collector) error {
	if c.selects != nil && c.Filter == asof.Changed && r.end > 0 {
		_, err := r.searchChanged(ctx, c, r.root)
		return err
	}
	at, err := r.find(c.start())
	for err == nil && at < r.dataEnd {
		at, err = r.searchBlock(ctx, c, at)
	}
	return err
}

// searchBlock gives the collector the entries of the data block at an offset. It returns the offset of the next block
// that may be relevant, or dataEnd if there is none.
func (r *Reader) searchBlock(ctx context.Context, c *Collector, at int64) (next int64, err error) {
	more, allTooNew := true, true
	var last *Entry
	next, err = r.readBlock(at, func(e *Entry) bool {
		more, last = c.take(e), e
		allTooNew = allTooNew && e.Version.After(c.To)
		return more
	})
	if more && err == nil && last != nil && allTooNew && !r.lacksOldest {
		next, err = r.findOldEnough(c, r.root, next, c.skip(last))
		return next, errors.Join(err, ctx.Err())
	}
	// Thousands of versions of this key, or of keys after it, may be irrelevant.
	if more && err == nil && (r.keys == 1 || (last != nil && c.omits(last.Key))) {
		var relevant int64
		relevant, err = r.find(c.skip(last))
		next = max(next, relevant)
	}
	if !more {
		next = r.dataEnd
	}
	return next, errors.Join(err, ctx.Err())
}

// searchChanged is Search for asof.Changed, in the block at an offset and those below it. It skips
// blocks in which nothing is later than From, and reports whether later blocks may be relevant.
func (r *Reader) searchChanged(ctx context.Context, c *Collector, at int64) (more bool, err error) {
	more = true
	if at < r.dataEnd {
		_, err = r.readBlock(at, func(e *Entry) bool {
			more = c.take(e)
			return more
		})
		return more, errors.Join(err, ctx.Err())
	}
	var below []int64
	start := c.start()
	_, err = r.readBlock(at, func(e *Entry) bool {
		if start.Compare(asof.Place{Key: e.Key, Version: e.Version}) >= 0 {
			below = below[:0] // these blocks end before the start
		}
		r.outdated = r.outdated || e.Origin.IsZero()
		if e.Origin.IsZero() || e.Origin.After(c.From) {
			below = append(below, int64(e.Off))
		}
		return !c.beyondEnd(e)
	})
	for i := 0; i < len(below) && more && err == nil; i++ {
		if below[i] >= at {
			return false, ErrUnusable
		}
		more, err = r.searchChanged(ctx, c, below[i])
	}
	return more, err
}

// Each calls fn for all entries in order. An entry is valid during the call.
func (r *Reader) Each(fn func(*Entry)) (err error) {
	for at := int64(0); err == nil && at < r.dataEnd; {
		at, err = r.readBlock(at, func(e *Entry) bool {
			fn(e)
			return true
		})
	}
	return err
}

// EachBetween calls fn for all entries of the keys from first to last, in order. An entry is valid during the call.
func (r *Reader) EachBetween(first, last string, fn func(*Entry)) error {
	at, err := r.find(asof.Place{Key: first})
	for more := true; more && err == nil && at < r.dataEnd; {
		at, err = r.readBlock(at, func(e *Entry) bool {
			more = e.Key <= last
			if more && e.Key >= first {
				fn(e)
			}
			return more
		})
	}
	return err
}

// find returns the offset of the data block with the last entry up to p, or of the first block.
func (r *Reader) find(p asof.Place) (int64, error) {
	at := r.root
	for at >= r.dataEnd && r.end > 0 {
		below := at
		_, err := r.readBlock(at, func(e *Entry) bool {
			if below < at && p.Compare(asof.Place{Key: e.Key, Version: e.Version}) < 0 {
				return false
			}
			below = int64(e.Off)
			return true
		})
		if err != nil || below >= at {
			return 0, errors.Join(ErrUnusable, err)
		}
		at = below
	}
	return at, nil
}

// readBlock calls fn for the entries of the block at an offset, until fn returns false. It returns
// the offset of the next block. fn always gets the same Entry, which is valid until the next read.
func (r *Reader) readBlock(at int64, fn func(*Entry) bool) (next int64, err error) {
	b, err := r.loadBlock(at, blockBytes)
	if err != nil {
		return 0, err
	}
	next = at + blockHeaderBytes + int64(len(b.rest))
	r.key, r.keys = r.key[:0], 0
	var e Entry
	for len(b.rest) > 0 {
		same, more := b.uint(), b.uint()
		if same > uint64(len(r.key)) {
			return 0, ErrUnusable
		}
		if r.keys == 0 || more > 0 || same < uint64(len(r.key)) {
			r.keys++
		}
		r.key = append(r.key[:same], b.take(more)...)
		e = b.entry()
		if e.Key = jsonl.StringOf(r.key); b.bad {
			return 0, ErrUnusable
		}
		if !fn(&e) {
			break
		}
	}
	return next, nil
}

// loadBlock reads and checks the block at an offset. length is a guess at its size: a larger block
// takes a second read.
func (r *Reader) loadBlock(at, length int64) (*parser, error) {
	n := int(min(length, r.end-at))
	r.buf = slices.Grow(r.buf[:0], n)[:n]
	if err := disk.ReadFull(r.in, r.buf, at); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnusable, err)
	}
	if len(r.buf) < blockHeaderBytes {
		return nil, ErrUnusable
	}
	whole := blockHeaderBytes + int64(order.Uint32(r.buf))
	if whole > length && whole <= r.end-at {
		return r.loadBlock(at, whole)
	}
	if whole > int64(len(r.buf)) ||
		crc32.Checksum(r.buf[blockHeaderBytes:whole], castagnoli) != order.Uint32(r.buf[4:]) {
		return nil, ErrUnusable
	}
	return &parser{rest: r.buf[blockHeaderBytes:whole]}, nil
}

// A parser decodes entries. It sets bad if the bytes end too early.
type parser struct {
	rest []byte
	bad  bool
}

// entry reads what appendRest writes.
func (p *parser) entry() (e Entry) {
	e.Version = p.version()
	flags := p.uint()
	e.NoValue, e.Damaged, e.Void = flags/flagRank == 0, flags/flagRank == 1, flags/flagRank == rankVoid
	e.Deleted = flags&flagDeleted > 0
	e.Off, e.Length, e.Size = uint32(p.uint()), uint32(p.uint()), int(p.uint())
	if flags&flagOrigin > 0 {
		e.Origin = p.version()
	}
	if flags&flagExpires > 0 {
		e.Expires = int64(p.uint())
	}
	if flags&flagNewest > 0 {
		e.newest = p.version()
	}
	if flags/flagRank == rankLocked {
		e.Lock = p.lock()
	}
	return e
}

func (p *parser) lock() *record.Lock {
	lock := &record.Lock{Session: string(p.take(p.uint())), Index: p.uint()}
	flags := p.uint()
	lock.Delete, lock.Delay, lock.Until = flags&lockDeletes > 0, time.Duration(p.uint()), int64(p.uint())
	if flags&lockPending > 0 {
		lock.Pending = p.version()
	}
	return lock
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
