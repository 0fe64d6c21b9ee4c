// Package jsonfield encodes arbitrary bytes as a member of a JSON object: as a string if they are
// readable text, and otherwise in base64, under a name with a suffix:
//
//	"key":"app/greeting"     "value_base64":"/wA="
//
// The segments of nodes and export files both use this encoding. It is not a general JSON codec:
// Decode takes only what Append writes. The responses of /kv/ share its escapes: see AppendEscaped.
package jsonfield

import (
	"bytes"
	"encoding/base64"
	"unicode/utf8"

	"ringkv/hashring/protocol/record"
)

// Base64 is the suffix of the name of a member whose bytes aren't text.
const Base64 = "_base64"

// Append appends "name":"s" to b. If s isn't readable text, it appends "name_base64":"…": if s
// isn't UTF-8, or has control characters other than tab and line ends.
func Append(b []byte, name string, s []byte) []byte {
	b = append(append(b, '"'), name...)
	if record.Plain(s) {
		return append(append(append(b, `":"`...), s...), '"')
	}
	if utf8.Valid(s) {
		if text, rest := appendText(append(b, `":"`...), s); len(rest) == 0 {
			return append(text, '"')
		}
	}
	return append(base64.StdEncoding.AppendEncode(append(b, Base64+`":"`...), s), '"')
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

// DecodedLen returns the length of what Decode returns for text that Append has written. It is several times faster than
// Decode, and doesn't check the text.
func DecodedLen(text []byte, encoded bool) int {
	if encoded {
		return base64.RawStdEncoding.DecodedLen(len(bytes.TrimRight(text, "=")))
	}
	// Each backslash begins an escape, unless it is the second one of a pair.
	return len(text) - bytes.Count(text, []byte(`\`)) + bytes.Count(text, []byte(`\\`))
}
