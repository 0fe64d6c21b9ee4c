package keyfile

import (
	"bytes"
	"errors"
	"unicode"
	"unicode/utf8"

	"ringkv/hashring/protocol/jsonfield"
	"ringkv/hashring/protocol/record"
)

// This file decides whether the member "value" is text or base64.
//
// It is text in lines, and base64 in the array of `consul kv export`. But jq turns either form into
// the other, and text such as "true" is valid base64, too. An object with a version is from ringkv,
// and so has text. For other objects the form decides, and a file that contradicts its form is
// refused: a wrong guess would store other bytes than the file means.
//
// One case is left to the caller. `jq '.[] | {key, value}'` turns Consul's export into lines that
// have none of Consul's traits, and a hand-written file of base64 secrets looks just the same. A
// Reader takes them as text, and a Survey reports the suspicion.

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

// evidence is what one object says about whether the values of its file are encoded as the form of
// the file, lines or array, implies.
type evidence uint8

const (
	noEvidence evidence = iota
	ambiguous           // the value can be read both ways, and the other encoding is likely
	conclusive          // the object resolves the ambiguity of others of the same form
	textLine            // as conclusive, and the object is a line with text in "value"
)

// decodeValue moves the value to valueBase64 if it is encoded.
func (m *members) decodeValue(inArray bool) (evidence, error) {
	if !inArray && !m.likeConsul() {
		if len(m.value) > 0 {
			return textLine, nil
		}
		return conclusive, nil
	} else if len(m.value) == 0 || !m.version.IsZero() {
		return noEvidence, nil
	}
	decoded, valid := jsonfield.Decode(m.value, true)
	encoded := valid && (bytes.HasSuffix(m.value, []byte("=")) || isReadable(decoded))
	switch {
	case inArray && !valid:
		return noEvidence, errTextInArray
	case inArray:
		m.value, m.valueBase64 = nil, decoded
		if encoded || m.likeConsul() {
			return conclusive, nil
		}
		return ambiguous, nil
	case encoded:
		return noEvidence, errBase64InLines
	case !valid:
		return textLine, nil
	case m.flagsFirst:
		return ambiguous, nil
	}
	return noEvidence, nil
}

// likeConsul reports whether an object has a trait of Consul's JSON that AppendLine never writes.
func (m *members) likeConsul() bool { return m.flagsFirst || m.flagsZero || m.capitalized }

func isReadable(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool {
		return unicode.IsControl(r) && !unicode.IsSpace(r)
	})
}

// An ambiguity sums up the evidence of all objects of one form.
type ambiguity struct {
	line     int // line number of the first ambiguous object; 0 if there is none
	resolved bool
}

func (d *ambiguity) add(c evidence, line int) {
	if c == ambiguous && d.line == 0 {
		d.line = line
	}
	d.resolved = d.resolved || c == conclusive || c == textLine
}

func (d ambiguity) unresolved() bool { return d.line > 0 && !d.resolved }

// A suspicion sums up whether the text values of a file are base64 that has lost Consul's traits.
type suspicion struct {
	refuted bool // some value isn't base64
	padded  bool // some value ends in base64's padding
	seen    bool // some value counts
	binary  bool // some value doesn't decode to readable text
	text    bool // some value does
}

// add takes the record of a line whose "value" was read as text.
func (s *suspicion) add(rec record.Record) {
	if s.refuted || !rec.Version.IsZero() { // ringkv's own export is never in doubt
		return
	}
	decoded, valid := jsonfield.Decode(rec.Value, true)
	s.refuted = !valid
	if rec.Flags != 0 || rec.Type != "" || rec.Expires != 0 { // written for ringkv, not by Consul
		return
	}
	s.seen = true
	s.padded = s.padded || bytes.HasSuffix(rec.Value, []byte("="))
	readable := isReadable(decoded)
	s.binary, s.text = s.binary || !readable, s.text || readable
}

// likely is false if all values decode to binary data, since that is how keys and other secrets are written.
func (s suspicion) likely() bool { return !s.refuted && s.padded && s.text }

func (s suspicion) possible() bool { return !s.refuted && (s.padded || (s.seen && !s.binary)) }
