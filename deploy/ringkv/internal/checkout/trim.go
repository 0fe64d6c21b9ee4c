package checkout

import (
	"bytes"
	"unicode/utf8"
)

// TrimLine returns a text of one line without its final LF or CRLF. It returns longer texts and binary data unchanged.
func TrimLine(content []byte) []byte {
	line, hasNewline := bytes.CutSuffix(content, []byte("\n"))
	if !hasNewline || bytes.ContainsAny(line, "\n\x00") || !utf8.Valid(line) {
		return content
	}
	return bytes.TrimSuffix(line, []byte("\r"))
}

// mayHaveValueOf reports whether the value for a file may have that size, without reading the file.
func (f file) mayHaveValueOf(size int, in Scope) bool {
	excess := f.size - int64(size)
	mayBeNewline := in.Trim && excess > 0 && excess <= int64(len("\r\n"))
	return excess == 0 || mayBeNewline
}

// valueOf returns the value that the key of a file is to have, never nil.
func (c *Checkout) valueOf(f file, in Scope) ([]byte, error) {
	content, err := c.read(f)
	if in.Trim {
		content = TrimLine(content)
	}
	return content, err
}
