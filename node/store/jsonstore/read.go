package jsonstore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/keydir"
)

// Get implements store.Store. It reads one line from the tail cache or the disk, and checks that it is
// the right one.
func (s *Store) Get(key string) (record.Record, bool, error) { return s.get(key, s.readCached) }

// get is Get with a function that reads the line.
func (s *Store) get(key string, read func(keydir.Location) (jsonl.Line, error)) (record.Record, bool, error) {
	var last keydir.Location
	for {
		if s.closed.Load() {
			return record.Record{}, false, store.ErrClosed
		}
		e, ok := s.index.Get(key)
		switch {
		case !ok:
			return record.Record{}, false, nil
		case e.Damaged():
			return record.Record{}, false, fmt.Errorf("%w: %q", store.ErrCorrupt, key)
		}
		l, err := read(e.Location)
		if errors.Is(err, fs.ErrClosed) && e.Location != last {
			last = e.Location // compaction has moved it meanwhile: look again
			continue
		}
		if err != nil {
			return record.Record{}, false, fmt.Errorf("read %q: %w", key, err)
		}
		r, err := s.check(&l, key, e.Version, e.Location)
		return r, err == nil, err
	}
}

// check returns the record of a line that was read, if it is the right one.
func (s *Store) check(l *jsonl.Line, key string, v record.Version, at keydir.Location) (
	record.Record, error,
) {
	if l.Kind == jsonl.KindForeign {
		return record.Record{}, fmt.Errorf("read %q: %w", key, store.ErrFormat)
	}
	if !l.OK || l.Kind != jsonl.KindRecord || l.Key != key || l.Version != v {
		s.reportDamage(at)
		return record.Record{}, fmt.Errorf("%w: %q", store.ErrCorrupt, key)
	}
	r := l.Record
	r.Key, r.Type = key, strings.Clone(r.Type) // the line's own would keep all of it in memory
	if r.Value == nil {
		r.Value = []byte{}
	}
	return r, nil
}

// readCached is like readLine, but takes a line that was written lately from the tail cache.
func (s *Store) readCached(at keydir.Location) (jsonl.Line, error) {
	if text := s.last.get(at); text != nil {
		return jsonl.Decode(bytes.Clone(text[:len(text)-1])), nil
	}
	return s.readLine(at)
}

// readLine reads a line from the disk. The error is fs.ErrClosed if compaction has moved it meanwhile.
func (s *Store) readLine(at keydir.Location) (jsonl.Line, error) {
	seg := s.segments.get(at.Seg)
	if seg == nil {
		return jsonl.Line{}, fs.ErrClosed
	}
	raw := make([]byte, at.Size)
	if err := disk.ReadFull(seg.file, raw, int64(at.Off)); err != nil {
		return jsonl.Line{}, fmt.Errorf("%s at byte %d: %w", seg.name(), at.Off, err)
	}
	return jsonl.Decode(raw[:len(raw)-1]), nil
}

// A read costs as much as some 32 KiB more in one that goes on anyway.
const (
	readGap  = 32 << 10
	readMost = 256 << 10 // bytes at a time, unless a single line has more
)

// buffers have room for what is read at a time. Records keep nothing of them.
var buffers = sync.Pool{New: func() any {
	b := make([]byte, readMost)
	return &b
}}

// A reading is a call of Read.
type reading struct {
	*Store
	keys   []store.Listed
	fn     func(i int, r record.Record, err error) bool
	values []byte // the buffer that the values of the records share
	left   int    // size of the lines that are still to be delivered, and so a bound of their values
}

// A sought record is one of those that Read was asked for.
type sought struct {
	place int // index in reading.keys
	keydir.Location
}

// Read implements store.Store.
func (s *Store) Read(keys []store.Listed, fn func(i int, r record.Record, err error) bool) {
	r := &reading{Store: s, keys: keys, fn: fn}
	for i := range keys {
		r.left += int(keys[i].Place.Size)
	}
	onDisk := make([]sought, 0, len(keys))
	for i, k := range keys {
		one := sought{i, keydir.Location{Seg: k.Place.Segment, Off: k.Place.Offset, Size: k.Place.Size}}
		if rec, ok := s.readHead(k, one.Location); ok {
			if r.left -= int(one.Size); !fn(i, rec, nil) {
				return
			}
		} else if text := s.last.get(one.Location); text == nil {
			onDisk = append(onDisk, one)
		} else if !r.deliver(one, text) {
			return
		}
	}
	slices.SortFunc(onDisk, func(a, b sought) int {
		return cmp.Or(cmp.Compare(a.Seg, b.Seg), cmp.Compare(a.Off, b.Off))
	})
	for all := onDisk; len(all) > 0; {
		n, end := 1, all[0].Off+all[0].Size
		for n < len(all) && all[n].Seg == all[0].Seg && all[n].Off <= end+readGap &&
			all[n].Off+all[n].Size <= all[0].Off+readMost {
			end = all[n].Off + all[n].Size
			n++
		}
		if !r.readSome(all[:n], int(end-all[0].Off)) {
			return
		}
		all = all[n:]
	}
}

// readSome reads records that lie within so many bytes.
func (r *reading) readSome(some []sought, bytes int) bool {
	buffer := buffers.Get().(*[]byte)
	defer buffers.Put(buffer)
	raw := *buffer
	if bytes > len(raw) {
		raw = make([]byte, bytes)
	}
	raw = raw[:bytes]
	first, seg := some[0], r.segments.get(some[0].Seg)
	whole := seg != nil && disk.ReadFull(seg.file, raw, int64(first.Off)) == nil
	for _, one := range some {
		if whole {
			if !r.deliver(one, raw[one.Off-first.Off:][:one.Size]) {
				return false
			}
			continue
		}
		// Compaction has moved it, or the disk has a fault: Get finds out.
		if rec, _, err := r.Get(r.keys[one.place].Key); !r.fn(one.place, rec, err) {
			return false
		}
	}
	return true
}

// deliver calls fn with the record of a line.
func (r *reading) deliver(one sought, text []byte) bool {
	l, key := jsonl.Decode(text[:len(text)-1]), r.keys[one.place]
	rec, err := r.check(&l, key.Key, key.Version, one.Location)
	if n := len(rec.Value); r.values == nil || n > cap(r.values)-len(r.values) {
		r.values = make([]byte, 0, max(n, min(r.left, 16<<10)))
	}
	r.left -= int(one.Size)
	from := len(r.values)
	r.values = append(r.values, rec.Value...)
	rec.Value = r.values[from:len(r.values):len(r.values)]
	return r.fn(one.place, rec, err)
}
