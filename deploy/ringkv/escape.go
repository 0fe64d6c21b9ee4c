package main

import (
	"fmt"
	"io"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// maxEscapes is how many bytes escapes may add to a line in a file. An import takes lines of twice
// the largest value and 64 KiB, and an escape is up to six times as long as its character.
const maxEscapes = 32 << 10

// escapeJSON returns JSON that means the same, and that is safe to print to out: characters that
// control a terminal, reorder text or can't be seen are escaped. That includes files and pipes,
// which often end on a terminal, too.
func escapeJSON(text []byte, out io.Writer) []byte {
	var escaped []byte
	copied, unlimited := 0, false
	for i := 0; i < len(text); {
		if text[i] < unicode.MaxASCII { // JSON has the controls among these escaped already
			i++
			continue
		}
		r, size := utf8.DecodeRune(text[i:])
		if unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp) {
			escaped, copied = append(escaped, text[copied:i]...), i+size
			for _, unit := range utf16.AppendRune(nil, r) {
				escaped = fmt.Appendf(escaped, `\u%04x`, unit)
			}
			if !unlimited && len(escaped)-copied > maxEscapes {
				if unlimited = isTerminal(out); !unlimited {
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
