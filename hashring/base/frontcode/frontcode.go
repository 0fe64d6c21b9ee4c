// Package frontcode encodes sorted names in front coding: each has only the bytes in which it differs from the one before.
package frontcode

import "encoding/binary"

// Append appends the encoding of a name that follows last.
func Append(b []byte, last, name string) []byte {
	shared, most := 0, min(len(last), len(name))
	for shared+8 <= most && last[shared:shared+8] == name[shared:shared+8] {
		shared += 8
	}
	for shared < most && last[shared] == name[shared] {
		shared++
	}
	b = binary.AppendUvarint(b, uint64(shared))
	b = binary.AppendUvarint(b, uint64(len(name)-shared))
	return append(b, name[shared:]...)
}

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
