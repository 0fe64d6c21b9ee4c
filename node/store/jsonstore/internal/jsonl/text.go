package jsonl

import (
	"encoding/binary"
	"encoding/hex"
	"strconv"
	"unsafe"
)

// bytesOf looks at a string's bytes without copying them. Don't change them.
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// StringOf looks at bytes as a string without copying them. Don't change them while it is in use.
func StringOf(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

func appendUint(b []byte, n uint64) []byte { return strconv.AppendUint(b, n, 10) }

func appendHex32(b []byte, v uint32) []byte {
	var raw [4]byte
	binary.BigEndian.PutUint32(raw[:], v)
	return hex.AppendEncode(b, raw[:])
}
