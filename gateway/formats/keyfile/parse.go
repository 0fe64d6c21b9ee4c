package keyfile

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"unicode/utf8"

	"ringkv/gateway/formats/strictjson"
	"ringkv/hashring/protocol/record"
)

// IncompleteLine ends the output of an export that has failed. It has no key, so the readers of all releases reject it.
const IncompleteLine = `{"incomplete":"this export has failed, and keys are missing"}` + "\n"

// ParseLine returns the record of a line. It takes all JSON that means the same as what AppendLine
// writes, whatever its order, white space and escapes. The value may alias line.
//
// An error says what is wrong, for people who have edited the line.
func ParseLine(line []byte) (record.Record, error) {
	if r, _, ok := parsePlain(line); ok {
		return r, nil
	}
	r, _, err := parseAny(line, false)
	return r, err
}

// parsePlain reads most of what AppendLine writes, and nothing else. It is several times faster
// than parseAny.
func parsePlain(line []byte) (r record.Record, found evidence, ok bool) {
	found = conclusive
	rest, more := bytes.CutPrefix(line, []byte(`{"`))
	for more {
		name, text, _ := bytes.Cut(rest, []byte(`":"`))
		end := bytes.IndexByte(text, '"')
		if end < 0 || !record.Plain(text[:end]) {
			return r, noEvidence, false
		}
		text, rest = text[:end], text[end+1:]
		var err error
		switch member := string(name); {
		case member == "key":
			r.Key = string(text)
		case member == "value" && r.Value == nil:
			r.Value = text
			if len(text) > 0 {
				found = textLine
			}
		case member == "value_base64" && r.Value == nil:
			r.Value, err = base64.StdEncoding.AppendDecode([]byte{}, text)
		case member == "type":
			r.Type = string(text)
		case member == "version":
			r.Version, err = record.ParseVersion(string(text))
		default:
			return r, noEvidence, false
		}
		if err != nil {
			return r, noEvidence, false
		}
		rest, more = bytes.CutPrefix(rest, []byte(`,"`))
	}
	return r, found, r.Key != "" && r.Value != nil && string(bytes.TrimSpace(rest)) == "}"
}

// members holds the decoded members of one JSON object.
type members struct {
	key, contentType, value            []byte // these may alias the input
	keyBase64, typeBase64, valueBase64 []byte
	null                               bool // "value" is present and null
	flags                              uint64
	expires                            int64
	version                            record.Version

	flagsFirst  bool // "flags" precedes "value"
	flagsZero   bool // "flags" is present and 0
	capitalized bool // the value is named "Value"
}

var memberNames = []string{"key", "value", "type", "key_base64", "value_base64", "type_base64",
	"flags", "expires", "version"}

func (m *members) decode(name string, v strictjson.Value) error {
	switch name {
	case "key":
		return v.Text(&m.key)
	case "value":
		m.value, m.null = nil, v.IsNull()
		return v.Text(&m.value)
	case "type":
		return v.Text(&m.contentType)
	case "key_base64":
		return v.Bytes(&m.keyBase64)
	case "value_base64":
		return v.Bytes(&m.valueBase64)
	case "type_base64":
		return v.Bytes(&m.typeBase64)
	case "flags":
		err := v.Uint(&m.flags)
		m.flagsFirst, m.flagsZero = !v.IsNull() && m.value == nil, !v.IsNull() && m.flags == 0
		return err
	case "expires":
		return v.Int(&m.expires)
	}
	var text []byte
	if err := v.Text(&text); err != nil || v.IsNull() {
		return err
	}
	return m.version.UnmarshalText(text)
}

// replacements counts U+FFFD in JSON, escaped or not. Half a surrogate pair is read as that, too.
func replacements(text []byte) int {
	n := bytes.Count(text, []byte("\ufffd"))
	for part := range bytes.SplitSeq(text, []byte(`\u`)) {
		if bytes.EqualFold(part[:min(len(part), 4)], []byte("fffd")) {
			n++
		}
	}
	return n
}

// parseAny reads the JSON of a key, either as AppendLine writes it, or as Consul does.
func parseAny(text []byte, inArray bool) (r record.Record, c evidence, err error) {
	object, rest, err := strictjson.First(text)
	if err == nil && !utf8.Valid(text) {
		return r, c, errors.New("this is not UTF-8: save the file as UTF-8")
	}
	var m members
	if err == nil {
		err = object.Members(memberNames, inArray, m.decode) // in an array, unknown members are allowed
	}
	if err != nil {
		return r, c, explain(err, object)
	}
	m.capitalized = hasMember(object, `"Value"`)
	replaced := 0
	for _, s := range [][]byte{m.key, m.contentType, m.value} {
		replaced += bytes.Count(s, []byte("\ufffd"))
	}
	key, noValue := string(m.key)+string(m.keyBase64), m.value == nil && m.valueBase64 == nil
	switch rest = bytes.TrimSpace(rest); {
	case len(rest) > 0:
		err = fmt.Errorf("there is more behind the object: %.20q", rest)
	case replaced > 0 && replaced > replacements(text):
		err = errors.New(`there is half a character: \ud800 to \udfff stand in pairs`)
	case key == "":
		err = errors.New(`it has no "key"`)
	case len(m.key) > 0 && m.keyBase64 != nil, len(m.value) > 0 && m.valueBase64 != nil:
		err = errors.New("key or value is there twice, with and without _base64")
	case noValue && !m.null:
		err = errors.New(`it has no "value": for an empty one, write "value":""`)
	case noValue && !(inArray && m.version.IsZero() && m.likeConsul()):
		// For Consul's API, null is the empty value. Elsewhere, `jq '{key, value}'` has made it.
		err = errors.New("the value is null: it may have been in value_base64")
	default:
		c, err = m.decodeValue(inArray)
	}
	r = record.Record{Key: key, Value: m.valueBase64,
		Type: string(m.contentType) + string(m.typeBase64), Flags: m.flags, Expires: m.expires,
		Version: m.version}
	if len(m.value) > 0 {
		r.Value = m.value
	}
	return r, c, err
}

// hasMember reports whether an object has a member whose name is written exactly so.
func hasMember(object strictjson.Value, quoted string) bool {
	isName := true
	for item := range object.Items() {
		if isName && string(item) == quoted {
			return true
		}
		isName = !isName
	}
	return false
}

// explain words an error of the JSON decoder for people who have edited the file. object is nil if
// the JSON isn't valid.
func explain(err error, object strictjson.Value) error {
	const want = `want JSON such as {"key":"a","value":"b"}`
	e, wrongType := errors.AsType[*strictjson.TypeError](err)
	switch {
	case !wrongType && object != nil && hasMember(object, `"LockIndex"`):
		return errors.New("this is an entry of Consul's API: keep such entries in an array (jq -s)")
	case !wrongType && object != nil && hasMember(object, `"incomplete"`):
		return errors.New("the export has failed here, so keys are missing: export them again. To import only the " +
			"keys before this line, delete it")
	case !wrongType:
		return fmt.Errorf("%s: %w", want, err)
	case e.Member == "":
		return fmt.Errorf("%s, and no %s", want, e.Found)
	}
	article, advice := "a", ""
	if e.Found == "object" || e.Found == "array" {
		article = "an"
	}
	switch e.Member {
	case "value":
		advice = ": a value is text, so write it as a string (jq '.value |= tostring')"
	case "flags":
		advice = ": want a whole number below 2^64. jq may round those above 2^53"
	case "expires":
		advice = ": want Unix seconds"
	}
	return fmt.Errorf("%q can't be %s %s%s", e.Member, article, e.Found, advice)
}
