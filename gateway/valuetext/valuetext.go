// Package valuetext decides which values are text, for everything that reads, searches, compares or checks them. The
// text that it returns is only for those purposes: a stored value is never re-encoded.
package valuetext

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
	"unicode/utf8"
)

// ByteOrderMark is that character in UTF-8.
const ByteOrderMark = "\ufeff"

// An Encoding says how a value holds its text. It is fit to print.
type Encoding string

// These are the results of Decode.
const (
	Binary   Encoding = "binary data"
	EightBit Encoding = "8-bit text" // UTF-8, Latin-1, or any other encoding without NUL bytes
	utf16LE  Encoding = "UTF-16LE"
	UTF16BE  Encoding = "UTF-16BE"
)

// IsUTF16 reports whether e is UTF-16, in either byte order.
func (e Encoding) IsUTF16() bool { return e == utf16LE || e == UTF16BE }

// Decode returns the text of a value. As for Git, a value without a NUL is text, even if it isn't valid UTF-8. So is
// valid UTF-16 with a byte order mark, which Decode returns as UTF-8 without the mark. Any other value is returned as it is.
func Decode(value []byte) ([]byte, Encoding) {
	if units, hasMark := bytes.CutPrefix(value, []byte("\xff\xfe")); hasMark {
		if text, ok := fromUTF16(units, binary.LittleEndian); ok {
			return text, utf16LE
		}
	}
	if units, hasMark := bytes.CutPrefix(value, []byte("\xfe\xff")); hasMark {
		if text, ok := fromUTF16(units, binary.BigEndian); ok {
			return text, UTF16BE
		}
	}
	if bytes.IndexByte(value, 0) >= 0 {
		return value, Binary
	}
	return value, EightBit
}

// fromUTF16 fails on a NUL, and on whatever would get lost, so that different values never have the same text.
func fromUTF16(units []byte, order binary.ByteOrder) (text []byte, ok bool) {
	for len(units) >= 2 {
		r := rune(order.Uint16(units))
		units = units[2:]
		if utf16.IsSurrogate(r) {
			if len(units) < 2 {
				return nil, false
			}
			r, units = utf16.DecodeRune(r, rune(order.Uint16(units))), units[2:]
			if r == utf8.RuneError {
				return nil, false
			}
		}
		if r == 0 {
			return nil, false
		}
		text = utf8.AppendRune(text, r)
	}
	return text, len(units) == 0
}
