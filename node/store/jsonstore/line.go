package jsonstore

import (
	"hash/crc32"

	"ringkv/gateway/jsonfield"
	"ringkv/gateway/record"
)

// What a line is about.
const (
	kindRecord  = 'r'
	kindState   = 's' // the state of a slot
	kindDropped = 'd' // records of the slot in earlier segments don't count
	kindSealed  = 'e' // the last line of a segment that is full
	kindForeign = 'f' // its checksum holds, and this version can't read it: another one wrote it
)

// A place says which line of which batch this is. Batches are counted from 1 in each segment. Line
// 3 of 64 of batch 812 proves that batch 811 was durable: see recovery.
type place struct {
	batch    uint64
	line, of uint32
}

// A line is one line of a segment. Its strings and slices lie in the bytes it was decoded from.
type line struct {
	kind          byte
	place         place
	record.Record // a state is the Value of its line
	slot          int
	seal          seal
	oldest        uint32    // see entry; not on disk
	listed        uint8     // entry.flags, if the line is known from a hint only
	leftOut       valueSize // the length of Value if that is left out, as in a hint
	headOK        bool      // all but the value can be trusted
	ok            bool      // all can be trusted
}

// entryFlags returns what memory remembers of a record, besides its version.
func (l *line) entryFlags() uint8 {
	above := l.Ballot.After(l.Version)
	return l.listed | flagIf(l.Deleted, flagDeleted) | flagIf(l.Derived, flagDerived) |
		flagIf(above || !l.Origin.IsZero(), flagMarked) | flagIf(!l.ok, flagDamaged) |
		flagIf(!above && !l.Ballot.IsZero(), flagPromised) | flagIf(l.Expires != 0, flagExpires)
}

func (l *line) valueSize() valueSize { return l.leftOut + valueSize(len(l.Value)) }

// bare reports whether the record is written without a value: a deletion, or a ballot alone.
func (l *line) bare() bool { return l.Deleted || l.Version.IsZero() && len(l.Value) == 0 }

// newest returns the highest version that the line mentions.
func (l *line) newest() record.Version {
	return record.Later(l.Version, record.Later(l.Origin, l.Ballot))
}

func recordLine(r record.Record) line {
	if r.Deleted {
		r.Type, r.Flags, r.Expires, r.Value = "", 0, 0, nil
	}
	return line{kind: kindRecord, Record: r}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendTo appends the line to b as one JSON object and a line end.
//
//	{"key":"a","version":"…","batch":[812,3,64],"head_crc":"…","value":"v","crc":"…"}
//
// Both checksums are the CRC32C of all bytes of the line before them. head_crc costs 22 bytes. For
// that, damage in a value, which is most of the bytes, is known to be of that key.
func (l *line) appendTo(b []byte) []byte {
	from := len(b)
	b = l.appendHead(b)
	head := len(b)
	sum := crc32.Checksum(b[from:], castagnoli)
	b = append(b, `,"head_crc":"`...)
	b = append(appendHex32(b, sum), '"')
	b = l.appendValue(b)
	return append(appendSum(b, crc32.Update(sum, castagnoli, b[head:])), '\n')
}

// appendSum ends a line. sum is over all that comes before.
func appendSum(b []byte, sum uint32) []byte {
	b = append(b, `,"crc":"`...)
	return append(appendHex32(b, sum), '"', '}')
}

func (l *line) appendHead(b []byte) []byte {
	b = append(b, '{')
	if l.kind == kindRecord {
		b = l.appendRecordHead(b)
	} else {
		b = appendUint(append(b, `"slot":`...), uint64(l.slot))
		if l.kind == kindDropped {
			b = append(b, `,"dropped":true`...)
		}
	}
	b = appendUint(append(b, `,"batch":[`...), l.place.batch)
	b = appendUint(append(b, ','), uint64(l.place.line))
	b = appendUint(append(b, ','), uint64(l.place.of))
	return append(b, ']')
}

func (l *line) appendRecordHead(b []byte) []byte {
	b = jsonfield.Append(b, "key", bytesOf(l.Key))
	b = appendVersionField(b, `,"version":"`, l.Version)
	if l.Deleted {
		b = append(b, `,"deleted":true`...)
	} else if len(l.Type) > 0 {
		b = jsonfield.Append(append(b, ','), "type", bytesOf(l.Type))
	}
	if l.Flags != 0 {
		b = appendUint(append(b, `,"flags":`...), l.Flags)
	}
	if l.Expires != 0 {
		b = appendUint(append(b, `,"expires":`...), uint64(l.Expires))
	}
	if l.Derived {
		b = append(b, `,"derived":true`...)
	}
	b = appendVersionField(b, `,"origin":"`, l.Origin)
	return appendVersionField(b, `,"ballot":"`, l.Ballot)
}

// appendVersionField appends a field that is left out if the version is zero.
func appendVersionField(b []byte, name string, v record.Version) []byte {
	if v.IsZero() {
		return b
	}
	return append(v.AppendText(append(b, name...)), '"')
}

func (l *line) appendValue(b []byte) []byte {
	switch {
	case l.kind == kindRecord && !l.bare():
		return jsonfield.Append(append(b, ','), "value", l.Value)
	case l.kind == kindState:
		return append(append(b, `,"state":`...), l.Value...)
	}
	return b
}
