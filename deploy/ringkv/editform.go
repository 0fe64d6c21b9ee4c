package main

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

// This file undoes what editors change in a file without showing it.

const byteOrderMark = "\ufeff"

// keepForm returns what an editor has saved, with the encoding, byte order mark and line ends of the old value, and
// without a final newline that old lacked. reverted names what it has undone, except for that newline.
func keepForm(old, saved []byte) (value []byte, reverted []string) {
	was, text := string(old), string(saved)
	revert := func(what, to string) {
		if to != text {
			text, reverted = to, append(reverted, what)
		}
	}
	if isText(old) {
		revert("saved UTF-16", fromUTF16(text))
	}
	if rest, found := strings.CutSuffix(text, "\n"); found && !strings.HasSuffix(was, "\n") {
		if text = rest; !strings.HasSuffix(was, "\r") {
			text = strings.TrimSuffix(rest, "\r")
		}
	}
	// An edit that does nothing but remove a mark or carriage returns is a cleanup, and is meant.
	isCleanup := text == strings.TrimPrefix(was, byteOrderMark) || text == withLF(was) ||
		text == withLF(strings.TrimPrefix(was, byteOrderMark))
	if !isText(old) || !isText([]byte(text)) || isCleanup || text == "" {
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

// fromUTF16 decodes valid UTF-16 that begins with a byte order mark, and returns any other text as it is.
func fromUTF16(text string) string {
	decoded, err := unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder().String(text)
	if err != nil || strings.ContainsRune(decoded, utf8.RuneError) {
		return text
	}
	return decoded
}

// likelyAccident describes a change that the user has probably not meant, and that keepForm can't undo. It returns ""
// for an ordinary edit.
func likelyAccident(old, value []byte) string {
	isBlank := func(text []byte) bool { return len(bytes.Trim(text, " \t\r\n"+byteOrderMark)) == 0 }
	hadLF, hadCRLF := lineEnds(old)
	switch lf, crlf := lineEnds(value); {
	case isBlank(value) && !isBlank(old):
		return "the file is empty, so the key and its watchers get an empty value"
	case isText(old) && !isText(value):
		return "the value was text in UTF-8, and the editor has saved something else"
	case hadLF && hadCRLF && lf != crlf:
		return "the value had both LF and CRLF line ends, and the editor has saved only one kind"
	}
	return ""
}
