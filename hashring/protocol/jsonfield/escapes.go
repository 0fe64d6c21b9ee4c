package jsonfield

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"

	"ringkv/hashring/protocol/record"
)

// This file escapes and unescapes the contents of JSON strings. If the text is itself JSON, its escapes are too close
// together for a call of copy each. So the loops copy eight bytes at a time, and keep those before the first escape.

// letters has the letter that follows the backslash, for each byte that has a short escape. unescaped is its inverse.
var (
	letters   = [256]byte{'\t': 't', '\n': 'n', '\r': 'r', '"': '"', '\\': '\\'}
	unescaped = [256]byte{'t': '\t', 'n': '\n', 'r': '\r', '"': '"', '\\': '\\'}
)

// escapedLengths has the length of what stands for each byte.
var escapedLengths = func() (lengths [256]uint8) {
	for c := range lengths {
		switch {
		case letters[c] != 0:
			lengths[c] = 2
		case c < ' ':
			lengths[c] = uint8(len(`\u0000`))
		default:
			lengths[c] = 1
		}
	}
	return lengths
}()

// plainBytes returns how many of the eight bytes of word come before its first control character, quote or backslash. The
// method is that of record.Plain.
func plainBytes(word uint64) int {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	quote, backslash := word^'"'*ones, word^'\\'*ones
	return bits.TrailingZeros64(((word-' '*ones)|(quote-ones)|(backslash-ones))&^word&highs) / 8
}

// AppendEscaped appends s as the contents of a JSON string (RFC 8259). It escapes quotes, backslashes and the control
// characters below space, and nothing else. s may begin or end within a UTF-8 sequence.
func AppendEscaped(b, s []byte) []byte {
	if record.Plain(s) {
		return append(b, s...)
	}
	const digits = "0123456789abcdef"
	for {
		b, s = appendText(b, s)
		if len(s) == 0 {
			return b
		}
		b, s = append(b, '\\', 'u', '0', '0', digits[s[0]>>4], digits[s[0]&15]), s[1:]
	}
}

// EscapedLen returns how many bytes AppendEscaped appends.
func EscapedLen(s []byte) (n int) {
	if record.Plain(s) {
		return len(s)
	}
	for _, c := range s {
		n += int(escapedLengths[c])
	}
	return n
}

// appendText is AppendEscaped up to the first control character that has no short escape. rest begins with that byte.
func appendText(b, s []byte) (_, rest []byte) {
	b = slices.Grow(b, len(s)+len(s)/4) // otherwise a large value is copied each time that b grows
	for i := 0; i < len(s); {
		if i+8 <= len(s) {
			word := binary.LittleEndian.Uint64(s[i:])
			b = binary.LittleEndian.AppendUint64(b, word)
			n := plainBytes(word)
			if n == 8 {
				i += 8
				continue
			}
			b, i = b[:len(b)-8+n], i+n
		}
		switch c := s[i]; {
		case letters[c] != 0:
			b = append(b, '\\', letters[c])
		case c < ' ':
			return b, s[i:]
		default:
			b = append(b, c)
		}
		i++
	}
	return b, nil
}

// unescape undoes appendText. It doesn't copy text without a backslash.
func unescape(s []byte) (_ []byte, ok bool) {
	if bytes.IndexByte(s, '\\') < 0 {
		return s, bytes.IndexByte(s, '"') < 0
	}
	out, n := make([]byte, len(s)), 0
	for i := 0; i < len(s); {
		if i+8 <= len(s) {
			word := binary.LittleEndian.Uint64(s[i:])
			binary.LittleEndian.PutUint64(out[n:], word)
			plain := plainBytes(word)
			if plain == 8 {
				i, n = i+8, n+8
				continue
			}
			i, n = i+plain, n+plain
		}
		switch c := s[i]; {
		case c == '\\' && i+1 < len(s) && unescaped[s[i+1]] != 0:
			out[n], i = unescaped[s[i+1]], i+2
		case c == '\\', c == '"':
			return nil, false
		default:
			out[n], i = c, i+1
		}
		n++
	}
	return out[:n], true
}
