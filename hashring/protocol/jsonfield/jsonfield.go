// Package jsonfield encodes arbitrary bytes as a member of a JSON object: as a string if they are
// readable text, and otherwise in base64, under a name with a suffix:
//
//	"key":"app/greeting"     "value_base64":"/wA="
//
// The segments of nodes and export files both use this encoding. It is not a general JSON codec:
// Decode takes only what Append writes.
package jsonfield

import (
	"bytes"
	"encoding/base64"
	"slices"
	"unicode/utf8"

	"ringkv/hashring/protocol/record"
)

// Base64 is the suffix of the name of a member whose bytes aren't text.
const Base64 = "_base64"

// The table escapes has for each byte the letter that follows a backslash in a JSON string, or one
// of these: plain if the byte stands for itself, and notText for the other control characters.
const (
	plain   = 0
	notText = 1
)

var escapes = func() (t [256]byte) {
	for c := range 0x20 {
		t[c] = notText
	}
	t['\t'], t['\n'], t['\r'], t['"'], t['\\'] = 't', 'n', 'r', '"', '\\'
	return t
}()

// Append appends "name":"s" to b. If s isn't readable text, it appends "name_base64":"…": if s
// isn't UTF-8, or has control characters other than tab and line ends.
func Append(b []byte, name string, s []byte) []byte {
	b = append(append(b, '"'), name...)
	switch {
	case record.Plain(s):
		b = append(append(b, `":"`...), s...)
	case isText(s):
		b = appendEscaped(append(b, `":"`...), s)
	default:
		b = base64.StdEncoding.AppendEncode(append(b, Base64+`":"`...), s)
	}
	return append(b, '"')
}

func isText(s []byte) bool {
	for _, c := range s {
		if escapes[c] == notText {
			return false
		}
	}
	return utf8.Valid(s)
}

func appendEscaped(b, s []byte) []byte {
	b = slices.Grow(b, len(s)+len(s)/4) // else a large value is copied each time b grows
	start := 0
	for i, c := range s {
		if escapes[c] != plain {
			b = append(b, s[start:i]...)
			b = append(b, '\\', escapes[c])
			start = i + 1
		}
	}
	return append(b, s[start:]...)
}

// Decode returns the bytes that Append wrote as text. encoded says that the name ends in Base64.
// The result may alias text. ok is false for text that Append doesn't write.
func Decode(text []byte, encoded bool) (s []byte, ok bool) {
	if !encoded {
		return unescape(text)
	}
	out := make([]byte, 0, base64.StdEncoding.DecodedLen(len(text)))
	out, err := base64.StdEncoding.AppendDecode(out, text)
	return out, err == nil
}

// unescape undoes appendEscaped. It doesn't copy text without a backslash.
func unescape(s []byte) ([]byte, bool) {
	i := bytes.IndexByte(s, '\\')
	if i < 0 {
		return s, true
	}
	out := make([]byte, 0, len(s))
	for ; i >= 0; i = bytes.IndexByte(s, '\\') {
		if i+1 >= len(s) {
			return nil, false
		}
		c := bytes.IndexByte(escapes[:], s[i+1])
		if c < 0 || s[i+1] <= notText {
			return nil, false
		}
		out, s = append(append(out, s[:i]...), byte(c)), s[i+2:]
	}
	return append(out, s...), true
}
