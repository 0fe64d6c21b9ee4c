package wire

import (
	"encoding/binary"
	"slices"
	"strings"

	"ringkv/hashring/base/frontcode"
	"ringkv/hashring/protocol/record"
)

// This file encodes the pages of a snapshot. Each key has its name in front coding, one byte for its kind, and then either
// its versions or its whole record.

// These bound a page, except that its last record may exceed MaxPageBytes.
const (
	MaxPageKeys  = 8192
	MaxPageBytes = 192 << 10
)

// A PageKey is one key of a page.
type PageKey struct {
	Key string
	// Stored is the version of the record, and Known the one by which clients know its value. That is zero for a tombstone.
	Stored, Known record.Version
	// Record is nil unless the page has the value, or its size.
	Record *record.Record
}

// The kinds of keys.
const (
	kindTombstone = iota
	kindName
	kindNameWithOrigin
	kindWholeRecord
)

// A PageWriter encodes keys in ascending order. The zero value is an empty page.
type PageWriter struct {
	c    codec
	last string
}

// Grow makes room for so many more bytes.
func (w *PageWriter) Grow(bytes int) { w.c.buf = slices.Grow(w.c.buf, bytes) }

// Add adds a key.
func (w *PageWriter) Add(k PageKey) {
	c := &w.c
	c.buf = frontcode.Append(c.buf, w.last, k.Key)
	w.last = k.Key
	switch {
	case k.Record != nil:
		c.buf = append(c.buf, kindWholeRecord)
		c.record(k.Record)
		c.valueInPlace()
	case k.Known.IsZero():
		c.buf = appendVersion(append(c.buf, kindTombstone), k.Stored)
	case k.Known == k.Stored:
		c.buf = appendVersion(append(c.buf, kindName), k.Stored)
	default:
		c.buf = appendVersion(appendVersion(append(c.buf, kindNameWithOrigin), k.Stored), k.Known)
	}
}

func appendVersion(b []byte, v record.Version) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, v.HLC), v.Writer)
}

// Bytes returns the page.
func (w *PageWriter) Bytes() []byte { return w.c.buf }

// A PageReader decodes a page. Many names share one allocation, and so do many records. Values share the page's memory.
type PageReader struct {
	c       codec
	last    string
	names   strings.Builder
	records []record.Record
}

// These are the sizes of the shared allocations.
const (
	sharedNameBytes = 16 << 10
	sharedRecords   = 64
)

// Reset begins a page.
func (r *PageReader) Reset(page []byte) {
	r.c, r.last = codec{buf: page, reading: true, owned: true}, ""
}

// Len returns the number of bytes that are left.
func (r *PageReader) Len() int { return len(r.c.buf) }

// Next decodes a key. Len must not be 0.
func (r *PageReader) Next(k *PageKey) error {
	c := &r.c
	shared, suffix, rest, ok := frontcode.Cut(c.buf, len(r.last))
	if !ok || len(rest) == 0 || shared+len(suffix) > MaxKey || r.last[shared:] >= string(suffix) {
		return errMalformed
	}
	if r.names.Cap()-r.names.Len() < shared+len(suffix) {
		r.names.Reset()
		r.names.Grow(min(sharedNameBytes, MaxKey+4*len(rest)))
	}
	start := r.names.Len()
	r.names.WriteString(r.last[:shared])
	r.names.Write(suffix)
	r.last = r.names.String()[start:]
	*k = PageKey{Key: r.last}
	c.buf = rest[1:]
	switch rest[0] {
	case kindTombstone:
		c.version(&k.Stored)
	case kindName:
		c.version(&k.Stored)
		k.Known = k.Stored
	case kindNameWithOrigin:
		c.version(&k.Stored)
		c.version(&k.Known)
	case kindWholeRecord:
		k.Record = r.newRecord(k.Key)
		c.record(k.Record)
		k.Stored, k.Known = k.Record.Version, k.Record.Known()
	default:
		return errMalformed
	}
	return c.err
}

func (r *PageReader) newRecord(key string) *record.Record {
	if len(r.records) == 0 {
		r.records = make([]record.Record, min(sharedRecords, 1+r.Len()/32))
	}
	rec := &r.records[0]
	r.records = r.records[1:]
	rec.Key = key
	return rec
}
