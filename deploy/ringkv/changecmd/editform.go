package changecmd

import (
	"bytes"
	"fmt"
	"strings"

	"ringkv/gateway/formats/valuetext"
)

// This file undoes what editors change in a file without showing it.

// keepForm returns what an editor has saved, with the encoding, byte order mark and line ends of the old value, and
// without a final newline that old lacked. reverted names what it has undone, except for that newline.
func keepForm(old, saved []byte) (value []byte, reverted []string) {
	oldText, oldEncoding := valuetext.Decode(old)
	savedText, savedEncoding := valuetext.Decode(saved)
	isUnicode := oldEncoding != valuetext.EightBit && oldEncoding != valuetext.Binary
	// These are changes that keepForm can't undo, or that may be meant. likelyAccident warns of them.
	if (oldEncoding.IsUTF16() && !savedEncoding.IsUTF16()) || (savedEncoding.IsUTF16() && !isUnicode) {
		return saved, nil
	}
	was, text := string(oldText), string(savedText)
	if rest, found := strings.CutSuffix(text, "\n"); found && !strings.HasSuffix(was, "\n") {
		if text = rest; !strings.HasSuffix(was, "\r") {
			text = strings.TrimSuffix(rest, "\r")
		}
	}
	// An edit that does nothing but remove a mark or carriage returns is a cleanup, and is meant.
	addsNoMark := savedEncoding == oldEncoding || savedEncoding == valuetext.UTF8
	isCleanup := addsNoMark && (text == was || text == withLF(was))
	if oldEncoding == valuetext.Binary || savedEncoding == valuetext.Binary || isCleanup || (text == "" && addsNoMark) {
		return valuetext.Encode([]byte(text), savedEncoding), nil
	}
	encoding := savedEncoding
	mayConvert := (isUnicode && savedEncoding != valuetext.EightBit) || savedEncoding == valuetext.MarkedUTF8
	if mayConvert && savedEncoding != oldEncoding {
		encoding, reverted = oldEncoding, []string{fmt.Sprintf("saved %s in place of %s", savedEncoding, oldEncoding)}
	}
	revert := func(what, to string) {
		if to != text {
			text, reverted = to, append(reverted, what)
		}
	}
	switch lf, crlf := lineEnds(oldText); {
	case !crlf:
		revert("ended lines with CRLF", withLF(text))
	case !lf:
		revert("ended lines with LF", strings.ReplaceAll(withLF(text), "\n", "\r\n"))
	}
	return valuetext.Encode([]byte(text), encoding), reverted
}

func withLF(text string) string { return strings.ReplaceAll(text, "\r\n", "\n") }

// lineEnds reports which kinds of line ends a text has.
func lineEnds(text []byte) (lf, crlf bool) {
	n := bytes.Count(text, []byte("\r\n"))
	return bytes.Count(text, []byte("\n")) > n, n > 0
}

// likelyAccident describes a change that the user has probably not meant, and that keepForm can't undo. It returns ""
// for an ordinary edit.
func likelyAccident(old, value []byte) string {
	isBlank := func(text []byte) bool { return len(bytes.TrimSpace(text)) == 0 }
	oldText, _ := valuetext.Decode(old)
	text, _ := valuetext.Decode(value)
	from, to, isReencoded := valuetext.Reencoded(old, value)
	isCleanup := from == valuetext.MarkedUTF8 && to == valuetext.UTF8
	hadLF, hadCRLF := lineEnds(oldText)
	switch lf, crlf := lineEnds(text); {
	case isBlank(text) && !isBlank(oldText):
		return "the file is empty, so the key and its watchers get an empty value"
	case isReencoded && !isCleanup, to == valuetext.Binary && from != to:
		return fmt.Sprintf("the value was %s, and the editor has saved %s", from, to)
	case hadLF && hadCRLF && lf != crlf:
		return "the value had both LF and CRLF line ends, and the editor has saved only one kind"
	}
	return ""
}
