// Package syntax notices when a person is about to store broken JSON or YAML, a merge conflict, or a re-encoded text. The
// command and the web page share it. It only advises: the routes that write keys take any bytes. It does no I/O.
//
// Start reading at Check.
package syntax

import (
	"bytes"
	"fmt"
	"sync"

	"ringkv/gateway/formats/valuetext"
)

// MaxBytes is the size of the largest value that Check parses.
const MaxBytes = 1 << 20

// An Error says where a value stops parsing. It quotes nothing of the old value.
type Error struct {
	Key string
	// Format is "JSON" or "YAML", or "text" for a value that has to be neither.
	Format string
	// Line counts from 1.
	Line int
	// Reason is one line of printable text.
	Reason string
}

func (e *Error) Error() string {
	return fmt.Sprintf("the new value of %q is not valid %s, at line %d: %s", e.Key, e.Format, e.Line, e.Reason)
}

// Check returns an *Error if value is broken, and otherwise nil. old is the key's present value, if it has one.
//
//	the key ends in                  the value has to be
//	.json                            JSON
//	.yml or .yaml                    YAML
//	the extension of another format  any text or data
//	anything else                    what the old value begins as, or else what the new one begins as
//
// A template needn't parse, unless the old value did. The markers of a merge conflict, a file's name in place of its
// content, and another encoding in place of plain UTF-8 are errors in every format. A value above MaxBytes isn't checked,
// and such an old value is ignored.
func Check(key string, old, value []byte) error {
	if len(value) > MaxBytes {
		return nil
	}
	if len(old) > MaxBytes {
		old = nil
	}
	was, is := newContent(old), newContent(value)
	format := formatOf(key, was, is)
	found := findConflict(is)
	if found == nil {
		found = checkFormat(format, was, is)
	}
	if found == nil {
		found = findFileName(key, was, is)
	}
	if found == nil {
		found = findReencoding(old, value)
	}
	if found == nil {
		return nil
	}
	found.Key, found.Format = key, string(format)
	return found
}

// checkFormat returns the first error of a value that has to be in a format.
func checkFormat(format format, was, is *content) *Error {
	switch format {
	case formatJSON:
		if isTemplate(is.text, jsonPlaceholder) && !was.parsesAsJSON() {
			return nil
		}
		return checkJSON(was, is)
	case formatYAML:
		if len(bytes.TrimSpace(is.text)) == 0 && len(bytes.TrimSpace(was.text)) > 0 {
			return &Error{Line: 1, Reason: "it is empty, and the old value wasn't (for a document without settings, write {})"}
		}
		if isTemplate(is.text, yamlPlaceholder) && !was.asYAML().hasParsed() {
			return nil
		}
		return is.asYAML().firstError
	}
	return nil
}

// A content is an old or a new value.
type content struct {
	text     []byte // without a byte order mark
	encoding valuetext.Encoding
	asYAML   func() yamlReport // parses the text once
}

func newContent(value []byte) *content {
	text, encoding := valuetext.Decode(value)
	if !bytes.Contains(text, []byte("\n")) { // its lines may end with CR alone
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return &content{text, encoding, sync.OnceValue(func() yamlReport { return inspectYAML(text) })}
}

func repeatedKey(name string, line, firstLine int) *Error {
	return &Error{Line: line, Reason: fmt.Sprintf("%.60q repeats the key of line %d", name, firstLine)}
}

// lastLine returns the number of the line that has the last byte of text.
func lastLine(text []byte) int {
	return 1 + bytes.Count(text[:max(len(text)-1, 0)], []byte("\n"))
}
