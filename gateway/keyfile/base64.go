package keyfile

import (
	"bytes"
	"errors"
	"unicode"
	"unicode/utf8"

	"ringkv/gateway/jsonfield"
)

// This file decides whether the member "value" is text or base64.
//
// It is text in lines, and base64 in the array of `consul kv export`. But jq turns either form into
// the other, and text such as "true" is valid base64, too. An object with a version is from ringkv,
// and so has text. For other objects the form decides, and a file that contradicts its form is
// refused: a wrong guess would store other bytes than the file means.

var (
	errBase64InLines = errors.New("this looks like an entry of `consul kv export`, with its value " +
		`in base64. Keep such entries in an array (jq -s), or rename "value" to "value_base64". ` +
		`If the value is text, write {"key":…,"value":…,"flags":…} in this order, and leave ` +
		"out flags of 0")
	errTextInArray = errors.New("an array has its values in base64, as `consul kv export` writes " +
		`them, and this one is text. Write text as lines such as {"key":"a","value":"b"}, or encode ` +
		`all values`)
	errUnsureArray = errors.New("an array has its values in base64, as `consul kv export` writes " +
		`them, but these look like text. Write text as lines such as {"key":"a","value":"b"}. ` +
		`If they are base64, rename "value" to "value_base64"`)
)

// A clue is what one object says about whether the values of its file fit the file's form.
type clue uint8

const (
	noClue   clue = iota
	doubtful      // the value can be read both ways, and the other one is likely
	fitting       // it settles the doubts about other objects of the same form
)

// decodeValue moves the value to valueBase64 if it is encoded.
func (m *members) decodeValue(inArray bool) (clue, error) {
	if !inArray && !m.likeConsul() {
		return fitting, nil
	} else if len(m.value) == 0 || !m.version.IsZero() {
		return noClue, nil
	}
	decoded, valid := jsonfield.Decode(m.value, true)
	encoded := valid && (bytes.HasSuffix(m.value, []byte("=")) || isReadable(decoded))
	switch {
	case inArray && !valid:
		return noClue, errTextInArray
	case inArray:
		m.value, m.valueBase64 = nil, decoded
		if encoded || m.likeConsul() {
			return fitting, nil
		}
		return doubtful, nil
	case encoded:
		return noClue, errBase64InLines
	case !valid:
		return fitting, nil
	case m.flagsFirst:
		return doubtful, nil
	}
	return noClue, nil
}

// likeConsul reports whether an object has a trait of Consul's JSON that AppendLine never writes.
func (m *members) likeConsul() bool { return m.flagsFirst || m.flagsZero || m.capitalized }

func isReadable(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool {
		return unicode.IsControl(r) && !unicode.IsSpace(r)
	})
}

// A doubt sums up the clues of all objects of one form.
type doubt struct {
	line    int // line number of the first doubtful object; 0 if there is none
	settled bool
}

func (d *doubt) add(c clue, line int) {
	if c == doubtful && d.line == 0 {
		d.line = line
	}
	d.settled = d.settled || c == fitting
}

func (d doubt) open() bool { return d.line > 0 && !d.settled }
