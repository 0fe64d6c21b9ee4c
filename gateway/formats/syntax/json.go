package syntax

import (
	"bytes"
	"encoding/json"
	"errors"
	"regexp"
)

// isJSON reports whether text is a JSON object or array. A value such as 40 or true may be JSON by accident.
func isJSON(text []byte) bool { return beginsWithBracket(text) && json.Valid(text) }

func beginsWithBracket(text []byte) bool { return bytes.IndexAny(bytes.TrimSpace(text), "{[") == 0 }

// parsesAsJSON reports whether a value is an object or an array, or several, in any dialect that checkJSON accepts.
func (c *content) parsesAsJSON() bool {
	text, _ := blankComments(c.text)
	return beginsWithBracket(text) && checkJSONLines(blankTrailingCommas(text), checkJSONGrammar) == nil
}

// checkJSON accepts comments and JSON Lines, as many readers do. But if the old value did without them, its reader
// may be strict.
func checkJSON(was, is *content) *Error {
	wasStrict := json.Valid(was.text)
	text, commentLine := blankComments(is.text)
	if wasStrict {
		found := checkJSONDocument(is.text)
		if found != nil && found.Line == commentLine && checkJSONDocument(text) == nil {
			found.Reason = "this is the value's first comment, and its reader may accept none"
		}
		return found
	}
	if _, oldCommentLine := blankComments(was.text); commentLine > 0 || oldCommentLine > 0 {
		text = blankTrailingCommas(text)
	}
	return checkJSONLines(text, checkJSONDocument)
}

// checkJSONLines checks each line if the text begins as JSON Lines, and otherwise the whole text.
func checkJSONLines(text []byte, check func([]byte) *Error) *Error {
	first, rest, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
	if !isJSON(first) || !beginsWithBracket(rest) {
		return check(text)
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		if found := check(line); found != nil {
			found.Line = number
			return found
		}
	}
	return nil
}

func checkJSONDocument(text []byte) *Error {
	if found := checkJSONGrammar(text); found != nil {
		return found
	}
	return findRepeatedMember(text)
}

func checkJSONGrammar(text []byte) *Error {
	err, isBroken := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage)))
	if !isBroken {
		return nil
	}
	return &Error{Line: lastLine(text[:err.Offset]), Reason: err.Error()}
}

// blankComments returns a copy of text with spaces in place of // and /* */ comments, so that all lines keep their
// numbers. firstLine is that of the first comment, or 0.
func blankComments(text []byte) (blanked []byte, firstLine int) {
	blanked = bytes.Clone(text)
	for i := 0; i < len(text); {
		length := 0
		switch rest := text[i:]; {
		case rest[0] == '"':
			i += stringLength(rest)
			continue
		case bytes.HasPrefix(rest, []byte("//")):
			if length = bytes.IndexAny(rest, "\r\n"); length < 0 {
				length = len(rest)
			}
		case bytes.HasPrefix(rest, []byte("/*")):
			inner := bytes.Index(rest[len("/*"):], []byte("*/"))
			if inner < 0 {
				return blanked, firstLine // the parser reports the open comment
			}
			length = inner + len("/**/")
		default:
			i++
			continue
		}
		if firstLine == 0 {
			firstLine = lastLine(text[:i+1])
		}
		for end := i + length; i < end; i++ {
			if text[i] != '\n' {
				blanked[i] = ' '
			}
		}
	}
	return blanked, firstLine
}

// blankTrailingCommas replaces each comma between a value and a closing bracket by a space, in place.
func blankTrailingCommas(text []byte) []byte {
	previous := byte('[') // the last character that isn't white space
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch c {
		case ' ', '\t', '\r', '\n':
			continue
		case '"':
			i += stringLength(text[i:]) - 1
		case ',':
			next := bytes.TrimLeft(text[i+1:], " \t\r\n")
			isLast := len(next) > 0 && (next[0] == '}' || next[0] == ']')
			if isLast && previous != '[' && previous != '{' {
				text[i] = ' '
			}
		}
		previous = c
	}
	return text
}

// stringLength returns the length of the string that text begins with, including its quotes.
func stringLength(text []byte) int {
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(text)
}

// commentName matches the names of members that stand in for comments, and so may repeat.
var commentName = regexp.MustCompile(`(?i)^(//|#|[_$]*(comments?)?_*$)`)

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
			if first, isRepeated := names[name]; isRepeated && !commentName.MatchString(name) {
				return repeatedKey(name, lastLine(text[:offset]), lastLine(text[:first]))
			}
			names[name] = offset
		}
	}
}
