// Package output prints what ringkv has to say: tables, progress, and other people's text in a form
// that is safe for a terminal.
package output

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// maxEscapes is how many bytes escapes may add to a line in a file. An import takes lines of twice
// the largest value and 64 KiB, and an escape is up to six times as long as its character.
const maxEscapes = 32 << 10

// EscapeJSON returns JSON that means the same, and that is safe to print to out: characters that
// control a terminal, reorder text or can't be seen are escaped. That includes files and pipes,
// which often end on a terminal, too.
func EscapeJSON(text []byte, out io.Writer) []byte {
	var escaped []byte
	copied, unlimited := 0, false
	for i := 0; i < len(text); {
		if text[i] < unicode.MaxASCII { // JSON has the controls among these escaped already
			i++
			continue
		}
		r, size := utf8.DecodeRune(text[i:])
		if IsInvisible(r) {
			escaped, copied = append(escaped, text[copied:i]...), i+size
			for _, unit := range utf16.AppendRune(nil, r) {
				escaped = fmt.Appendf(escaped, `\u%04x`, unit)
			}
			if !unlimited && len(escaped)-copied > maxEscapes {
				if unlimited = IsTerminal(out); !unlimited {
					return text
				}
			}
		}
		i += size
	}
	if escaped == nil {
		return text
	}
	return append(escaped, text[copied:]...)
}

// IsInvisible reports whether a character controls a terminal, reorders text or can't be seen.
func IsInvisible(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp)
}

// ForTerminal returns text that ends with a newline and is safe to print. Invalid UTF-8 and invisible
// characters other than tab and newline become escapes such as \x1b.
func ForTerminal(text []byte) []byte {
	safe := make([]byte, 0, len(text)+1)
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		if (r == utf8.RuneError && size == 1) || (IsInvisible(r) && r != '\n' && r != '\t') {
			quoted := strconv.Quote(string(text[:size]))
			safe = append(safe, quoted[1:len(quoted)-1]...)
		} else {
			safe = append(safe, text[:size]...)
		}
		text = text[size:]
	}
	if !bytes.HasSuffix(safe, []byte("\n")) {
		safe = append(safe, '\n')
	}
	return safe
}

// Line is ForTerminal for a text that becomes part of a message, so it has no final newline.
func Line(text string) string { return strings.TrimSpace(string(ForTerminal([]byte(text)))) }
