package main

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"

	"ringkv/gateway/valuetext"
)

// This file undoes what editors change in a file without showing it.

const byteOrderMark = "\ufeff"

// keepForm returns what an editor has saved, with the encoding, byte order mark and line ends of the old value, and
// without a final newline that old lacked. reverted names what it has undone, except for that newline.
func keepForm(old, saved []byte) (value []byte, reverted []string) {
	oldText, oldEncoding := valuetext.Decode(old)
	savedText, savedEncoding := valuetext.Decode(saved)
	switch {
	case oldEncoding.IsUTF16() && savedEncoding.IsUTF16():
		value, reverted = keepForm(oldText, savedText)
		return toUTF16(value, savedEncoding), reverted
	case savedEncoding.IsUTF16() && isUTF8Text(old):
		value, reverted = keepForm(old, savedText)
		return value, append([]string{"saved UTF-16"}, reverted...)
	case savedEncoding.IsUTF16(), oldEncoding.IsUTF16(): // likelyAccident warns of another encoding
		return saved, nil
	}
	was, text := string(old), string(saved)
	revert := func(what, to string) {
		if to != text {
			text, reverted = to, append(reverted, what)
		}
	}
	if rest, found := strings.CutSuffix(text, "\n"); found && !strings.HasSuffix(was, "\n") {
		if text = rest; !strings.HasSuffix(was, "\r") {
			text = strings.TrimSuffix(rest, "\r")
		}
	}
	// An edit that does nothing but remove a mark or carriage returns is a cleanup, and is meant.
	isCleanup := text == strings.TrimPrefix(was, byteOrderMark) || text == withLF(was) ||
		text == withLF(strings.TrimPrefix(was, byteOrderMark))
	if oldEncoding == valuetext.Binary || savedEncoding == valuetext.Binary || isCleanup || text == "" {
		return []byte(text), reverted
	}
	if bare := strings.TrimPrefix(text, byteOrderMark); strings.HasPrefix(was, byteOrderMark) {
		revert("removed the byte order mark", byteOrderMark+bare)
	} else {
		revert("added a byte order mark", bare)
	}
	switch lf, crlf := lineEnds(old); {
	case !crlf:
		revert("ended lines with CRLF", withLF(text))
	case !lf:
		revert("ended lines with LF", strings.ReplaceAll(withLF(text), "\n", "\r\n"))
	}
	return []byte(text), reverted
}

func withLF(text string) string { return strings.ReplaceAll(text, "\r\n", "\n") }

// lineEnds reports which kinds of line ends a text has.
func lineEnds(text []byte) (lf, crlf bool) {
	n := bytes.Count(text, []byte("\r\n"))
	return bytes.Count(text, []byte("\n")) > n, n > 0
}

// toUTF16 encodes valid UTF-8, after a byte order mark.
func toUTF16(text []byte, encoding valuetext.Encoding) []byte {
	order := unicode.LittleEndian
	if encoding == valuetext.UTF16BE {
		order = unicode.BigEndian
	}
	encoded, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().Bytes(text) // UTF-16 has all characters
	return encoded
}

// likelyAccident describes a change that the user has probably not meant, and that keepForm can't undo. It returns ""
// for an ordinary edit.
func likelyAccident(old, value []byte) string {
	isBlank := func(text []byte) bool { return len(bytes.Trim(text, " \t\r\n"+byteOrderMark)) == 0 }
	oldText, oldEncoding := valuetext.Decode(old)
	text, encoding := valuetext.Decode(value)
	// An editor that takes Latin-1 for UTF-8 converts its letters, or replaces them with U+FFFD.
	becomesUTF8 := !utf8.Valid(oldText) && utf8.Valid(text) && utf8.RuneCount(text) < len(text)
	hadLF, hadCRLF := lineEnds(oldText)
	switch lf, crlf := lineEnds(text); {
	case isBlank(text) && !isBlank(oldText):
		return "the file is empty, so the key and its watchers get an empty value"
	case isUTF8Text(old) && !isUTF8Text(value):
		return "the value was text in UTF-8, and the editor has saved something else"
	case oldEncoding != valuetext.Binary && encoding != oldEncoding:
		return fmt.Sprintf("the value was %s, and the editor has saved %s", oldEncoding, encoding)
	case oldEncoding == valuetext.EightBit && becomesUTF8:
		return "the value was text in another encoding, such as Latin-1, and the editor has saved UTF-8"
	case hadLF && hadCRLF && lf != crlf:
		return "the value had both LF and CRLF line ends, and the editor has saved only one kind"
	}
	return ""
}
