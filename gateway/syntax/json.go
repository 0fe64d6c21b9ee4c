package syntax

import (
	"bytes"
	"encoding/json"
	"errors"
)

// isJSON reports whether text is a JSON object or array. A value such as 40 or true may be JSON by accident.
func isJSON(text []byte) bool { return beginsWithBracket(text) && json.Valid(text) }

func beginsWithBracket(text []byte) bool { return bytes.IndexAny(bytes.TrimSpace(text), "{[") == 0 }

func checkJSON(text []byte) *Error {
	if found := checkJSONGrammar(text); found != nil {
		return found
	}
	return findRepeatedMember(text)
}

func checkJSONGrammar(text []byte) *Error {
	if isUTF16(text) {
		return &Error{Format: "JSON", Line: 1, Reason: "the text is in UTF-16, and JSON has to be in UTF-8"}
	}
	err, isBroken := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage)))
	if !isBroken {
		return nil
	}
	return &Error{Format: "JSON", Line: lastLine(text[:err.Offset]), Reason: err.Error()}
}

// findRepeatedMember returns the first name that an object has twice. The text must be valid JSON.
func findRepeatedMember(text []byte) *Error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	// open has the offset of each name, for each object that hasn't ended yet.
	var open []map[string]int64
	for {
		token, err := decoder.Token()
		if err != nil {
			return nil // the end of the text
		}
		offset := decoder.InputOffset()
		name, isString := token.(string)
		switch {
		case token == json.Delim('{'):
			open = append(open, map[string]int64{})
		case token == json.Delim('}'):
			open = open[:len(open)-1]
		case isString && bytes.HasPrefix(bytes.TrimLeft(text[offset:], " \t\r\n"), []byte(":")):
			names := open[len(open)-1]
			if first, isRepeated := names[name]; isRepeated {
				return repeatedKey("JSON", name, lastLine(text[:offset]), lastLine(text[:first]))
			}
			names[name] = offset
		}
	}
}
