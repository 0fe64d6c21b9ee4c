// Package valuetext turns bytes into text, and decides which values are text, for everything that reads, searches, compares
// or checks them. The text of a value is only for those purposes: a stored value is never re-encoded.
package valuetext

import (
	"bytes"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ByteOrderMark is that character in UTF-8.
const ByteOrderMark = "\ufeff"

// An Encoding says how a value holds its text. It is fit to print.
type Encoding string

// These are the results of Decode.
const (
	UTF8       Encoding = "UTF-8"
	MarkedUTF8 Encoding = "UTF-8 with a byte order mark"
	EightBit   Encoding = "8-bit text" // Latin-1, or any other encoding without NUL bytes
	UTF16LE    Encoding = "UTF-16LE"
	UTF16BE    Encoding = "UTF-16BE"
	Binary     Encoding = "binary data"
)

// IsUTF16 reports whether e is UTF-16, in either byte order.
func (e Encoding) IsUTF16() bool { return e == UTF16LE || e == UTF16BE }

// Marked returns the encoding that the byte order mark at the start of some bytes stands for, or "" if they have none.
func Marked(start []byte) Encoding {
	switch {
	case bytes.HasPrefix(start, []byte(ByteOrderMark)):
		return MarkedUTF8
	case bytes.HasPrefix(start, []byte("\xff\xfe")):
		return UTF16LE
	case bytes.HasPrefix(start, []byte("\xfe\xff")):
		return UTF16BE
	}
	return ""
}

// NewReader returns the text of a file in UTF-8, without its byte order mark. A file without a mark passes as it is.
func NewReader(file io.Reader) io.Reader {
	return transform.NewReader(file, unicode.BOMOverride(transform.Nop))
}

// Decode returns the text of a value. As for Git, a value without a NUL is text, even if it isn't valid UTF-8. So is
// valid UTF-16 with a byte order mark. The text is in UTF-8 and without the mark, if Encode can restore the value from
// that. Any other value is returned as it is.
func Decode(value []byte) ([]byte, Encoding) {
	if marked := Marked(value); marked != "" {
		text, _ := io.ReadAll(NewReader(bytes.NewReader(value))) // invalid characters are replaced, and no error
		if bytes.IndexByte(text, 0) < 0 && utf8.Valid(text) && bytes.Equal(Encode(text, marked), value) {
			return text, marked
		}
	}
	switch {
	case bytes.IndexByte(value, 0) >= 0:
		return value, Binary
	case utf8.Valid(value):
		return value, UTF8
	}
	return value, EightBit
}

// Encode is the inverse of Decode.
func Encode(text []byte, e Encoding) []byte {
	order := unicode.LittleEndian
	switch {
	case e == MarkedUTF8:
		return append([]byte(ByteOrderMark), text...)
	case !e.IsUTF16():
		return text
	case e == UTF16BE:
		order = unicode.BigEndian
	}
	value, _ := unicode.UTF16(order, unicode.IgnoreBOM).NewEncoder().Bytes(Encode(text, MarkedUTF8)) // UTF-16 has all characters
	return value
}

// Reencoded reports whether a text replaces another one that has a different encoding or byte order mark, and returns both
// encodings. It is false for an empty value, and for data with control characters, which is valid in one encoding or
// another only by chance. But a text that gains NUL bytes has changed, as by UTF-16 without a mark. ASCII in place of
// 8-bit text fits the old encoding.
func Reencoded(old, value []byte) (from, to Encoding, changed bool) {
	oldText, from := Decode(old)
	text, to := Decode(value)
	if from == to || len(old) == 0 || len(value) == 0 || hasControls(oldText) || (to != Binary && hasControls(text)) {
		return from, to, false
	}
	isASCII := to == UTF8 && utf8.RuneCount(text) == len(text)
	return from, to, from != EightBit || !isASCII
}

// hasControls reports whether a text has a control character other than white space and escape.
func hasControls(text []byte) bool {
	return bytes.ContainsFunc(text, func(r rune) bool { return r < ' ' && (r < '\t' || r > '\r') && r != '\x1b' })
}
