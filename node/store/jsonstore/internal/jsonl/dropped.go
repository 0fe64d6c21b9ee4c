package jsonl

import "hash/crc32"

// In a retained file, a line may have lost its value to make room. It keeps its head, and has the size of the value
// and a checksum of its own in place of the rest:
//
//	{"key":"a","version":"…","batch":[1,1,1],"head_crc":"…","dropped_size":200000,"dropped_crc":"…"}
//
// Such a line has no member crc, which tells it from a line of another format.
const (
	droppedSize = `,"dropped_size":`
	droppedSum  = `,"dropped_crc":"`
)

// AppendDropped appends the line of a record to b, without its value of that size.
func (l *Line) AppendDropped(b []byte, size int) []byte {
	from := len(b)
	b = l.appendHead(b)
	sum := crc32.Checksum(b[from:], castagnoli)
	b = append(appendHex32(append(b, `,"head_crc":"`...), sum), '"')
	b = appendUint(append(b, droppedSize...), uint64(size))
	sum = crc32.Checksum(b[from:], castagnoli)
	return append(appendHex32(append(b, droppedSum...), sum), '"', '}', '\n')
}

// dropped reads what AppendDropped writes after head_crc.
func (s *scanner) dropped() (size int32, ok bool) {
	if !s.literal(droppedSize) {
		return 0, false
	}
	n, ok := s.uint()
	sum := crc32.Checksum(s.raw[:s.at], castagnoli)
	if !ok || !s.literal(droppedSum) || !s.sum(sum) || !s.literal(`"}`) || len(s.rest()) > 0 {
		return 0, false
	}
	return int32(n), true
}
