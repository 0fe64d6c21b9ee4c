// Package reason is the format of the header in which a client says why it makes a change:
//
//	Ringkv-Reason: 4f2a91c Zo%C3%AB: raise the pool to 20
//
// The gateways keep the text beside the change's author: see package authors. It is a client's text, so whoever shows it
// has to escape it.
package reason

import (
	"fmt"
	"net/url"
	"strings"
	"unicode/utf8"
)

const (
	// Header is the name of the header.
	Header = "Ringkv-Reason"
	// MaxSize is how many bytes of a reason are kept.
	MaxSize = 512
)

// Encode returns the header's value for a text. It is ASCII, so that it passes all proxies.
func Encode(text string) string {
	var value []byte
	for _, c := range []byte(normalize(text)) {
		if c < ' ' || c > '~' || c == '%' {
			value = fmt.Appendf(value, "%%%02X", c)
		} else {
			value = append(value, c)
		}
	}
	return string(value)
}

// Decode returns the text of a header's value. A value that isn't percent-encoded UTF-8, such as "50% more", is taken as
// it is, so that nobody has to encode a plain sentence.
func Decode(value string) string {
	if text, err := url.PathUnescape(value); err == nil && utf8.ValidString(text) {
		value = text
	}
	return normalize(value)
}

// normalize returns valid UTF-8 of at most MaxSize bytes. A long reason is cut, since it must not fail its change.
func normalize(text string) string {
	return Shorten(strings.TrimSpace(strings.ToValidUTF8(text, "\uFFFD")), MaxSize)
}

// Shorten cuts a text to at most size bytes, and marks the cut with an ellipsis.
func Shorten(text string, size int) string {
	if len(text) <= size {
		return text
	}
	return strings.ToValidUTF8(text[:size-len("…")], "") + "…"
}
