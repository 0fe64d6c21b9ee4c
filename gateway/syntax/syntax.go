// Package syntax notices when a person is about to store broken JSON or YAML. The command and the web page share it.
// It only advises: the routes that write keys take any bytes. It does no I/O. Start reading at Check.
package syntax

import (
	"bytes"
	"fmt"
	"path"
	"strings"
)

// MaxBytes is the size of the largest value that Check parses.
const MaxBytes = 1 << 20

const byteOrderMark = "\ufeff"

// An Error says where a value stops parsing. It quotes nothing of the old value.
type Error struct {
	Key string
	// Format is "JSON" or "YAML".
	Format string
	// Line counts from 1.
	Line int
	// Reason is one line of printable text.
	Reason string
}

func (e *Error) Error() string {
	return fmt.Sprintf("the new value of %q is not valid %s, at line %d: %s", e.Key, e.Format, e.Line, e.Reason)
}

// Check returns an *Error if value doesn't parse in the format that the key is known to have, and otherwise nil.
//
// The old value tells the format: a JSON object or array, or a YAML mapping with two entries or a nested one. So prose,
// and templates that never parsed, can change freely. If old is empty, or has only YAML's comments, the key's
// extension tells the format.
// A repeated key in one mapping is an error. Nothing is checked if either value is larger than MaxBytes.
func Check(key string, old, value []byte) error {
	if len(old) > MaxBytes || len(value) > MaxBytes {
		return nil
	}
	old = bytes.TrimPrefix(old, []byte(byteOrderMark))
	value = bytes.TrimPrefix(value, []byte(byteOrderMark))
	extension := strings.ToLower(path.Ext(key))
	namedJSON := extension == ".json"
	namedYAML := extension == ".yml" || extension == ".yaml"
	isNew := len(bytes.TrimSpace(old)) == 0 || namedYAML && isBlankYAML(old)
	// An empty YAML file is often written as {}, which is JSON, too.
	becomesYAML := namedYAML && !beginsWithBracket(value)

	var found *Error
	switch {
	case isNew && namedJSON:
		found = checkJSON(value)
	case isNew && namedYAML:
		found = checkYAML(value)
	case isNew, bytes.Equal(old, value):
	case isJSON(old) && !becomesYAML:
		found = checkJSONGrammar(value)
		// JSON's grammar allows repeated keys, and some files use them as comments.
		if found == nil && findRepeatedMember(old) == nil {
			found = findRepeatedMember(value)
		}
	case namedJSON && beginsWithBracket(old): // broken JSON can be YAML by accident
	case isYAML(old, namedYAML):
		found = checkYAML(value)
	}
	if found == nil {
		return nil
	}
	found.Key = key
	return found
}

func repeatedKey(format, name string, line, firstLine int) *Error {
	return &Error{Format: format, Line: line, Reason: fmt.Sprintf("%.60q repeats the key of line %d", name, firstLine)}
}

// lastLine returns the number of the line that has the last byte of text.
func lastLine(text []byte) int {
	return 1 + bytes.Count(text[:max(len(text)-1, 0)], []byte("\n"))
}

func isUTF16(text []byte) bool {
	return bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff"))
}
