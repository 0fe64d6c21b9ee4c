// Package frontcode encodes sorted names in front coding: each has only the bytes in which it differs from the one before.
package frontcode

import (
	"encoding/binary"
	"math/bits"
)

// Append appends the encoding of a name that follows last.
func Append(b []byte, last, name string) []byte {
	shared := sharedLength(last, name)
	b = binary.AppendUvarint(b, uint64(shared))
	b = binary.AppendUvarint(b, uint64(len(name)-shared))
	return append(b, name[shared:]...)
}

// sharedLength returns the length of the common prefix. It compares eight bytes at a time, since it runs for each key of a list.
func sharedLength(a, b string) (shared int) {
	for len(a) >= 8 && len(b) >= 8 {
		if difference := firstWord(a) ^ firstWord(b); difference != 0 {
			return shared + bits.TrailingZeros64(difference)/8
		}
		a, b, shared = a[8:], b[8:], shared+8
	}
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b, shared = a[1:], b[1:], shared+1
	}
	return shared
}

func firstWord(s string) uint64 { return binary.LittleEndian.Uint64([]byte(s[:8])) }

// Cut decodes the first name of b, given the length of the one before. The name is so many bytes of that one, and then suffix.
func Cut(b []byte, lastLength int) (shared int, suffix, rest []byte, ok bool) {
	common, n := binary.Uvarint(b)
	if n <= 0 || common > uint64(lastLength) {
		return 0, nil, nil, false
	}
	b = b[n:]
	length, n := binary.Uvarint(b)
	if n <= 0 || length > uint64(len(b)-n) {
		return 0, nil, nil, false
	}
	b = b[n:]
	return int(common), b[:length], b[length:], true
}
