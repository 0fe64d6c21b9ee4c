package readcmd

import (
	"fmt"
	"unicode/utf8"

	"ringkv/gateway/formats/valuetext"
)

// This file helps to search and show text that isn't UTF-8. Package valuetext says which values are text.

// withoutUTF16 returns the text of a value in UTF-16, and any other value as it is, so that a terminal shows its mark.
func withoutUTF16(value []byte) []byte {
	if text, encoding := valuetext.Decode(value); encoding.IsUTF16() {
		return text
	}
	return value
}

// escapeInvalid writes the bytes that aren't UTF-8 as \xe9.
func escapeInvalid(text []byte) []byte {
	return replaceInvalid(text, func(to []byte, b byte) []byte { return fmt.Appendf(to, `\x%02x`, b) })
}

// invalidAsLatin1 reads the bytes that aren't UTF-8 as Latin-1, so that the patterns é and \xe9 match the byte E9.
func invalidAsLatin1(text []byte) []byte {
	return replaceInvalid(text, func(to []byte, b byte) []byte { return utf8.AppendRune(to, rune(b)) })
}

// replaceInvalid returns text with what appendFor appends in place of each byte that isn't UTF-8.
func replaceInvalid(text []byte, appendFor func(to []byte, b byte) []byte) []byte {
	if utf8.Valid(text) {
		return text
	}
	replaced := make([]byte, 0, len(text))
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		if r == utf8.RuneError && size == 1 {
			replaced = appendFor(replaced, text[0])
		} else {
			replaced = append(replaced, text[:size]...)
		}
		text = text[size:]
	}
	return replaced
}
