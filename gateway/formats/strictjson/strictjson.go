// Package strictjson is a JSON decoder for untrusted input, which allocates at most three times the
// size of that input.
//
// It reads what encoding/json reads, to the same values: names match in any case, the last of
// several members wins, null leaves a field as it is, and bytes are base64 or an array of numbers.
// But encoding/json goes on behind the first wrong element of an array, and allocates an error for
// each, which costs dozens of times the input's size. This package stops at the first.
//
// It is for objects with a few known members, not for arbitrary types: it uses no reflection. Start
// reading at First, whose result all other functions take.
package strictjson

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"iter"
)

const (
	// maxDepth bounds the stack of json.Valid.
	maxDepth = 256
	// maxPath bounds the names that lead to a syntax error, which json.Valid copies dozens of times.
	maxPath = 4096
)

// A Value is one valid JSON value without white space around it.
type Value []byte

// First returns the first value in text, and what follows it.
func First(text []byte) (v Value, rest []byte, err error) {
	if text = skipSpace(text); len(text) == 0 {
		return nil, nil, io.EOF
	}
	n, depth, longestName := extent(text)
	if depth > maxDepth {
		return nil, nil, fmt.Errorf("it is nested more than %d levels deep", maxDepth)
	}
	if depth*longestName > maxPath {
		return nil, nil, fmt.Errorf("the name of a member has %d bytes, which is too long", longestName)
	}
	if json.Valid(text[:n]) {
		return text[:n], text[n:], nil
	}
	// The byte behind a bad literal is part of the message. Unmarshal checks before it decodes.
	err = json.Unmarshal(text[:min(n+1, len(text))], new(struct{}))
	if err == nil || err.Error() == "unexpected end of JSON input" {
		err = io.ErrUnexpectedEOF
	}
	return nil, nil, err
}

// extent returns the length of the value that text begins with, how deep it is nested, and the length of the longest
// name of a member. If the value isn't valid, the length is a guess.
func extent(text []byte) (n, deepest, longestName int) {
	if c := text[0]; c != '{' && c != '[' && c != '"' {
		if n = bytes.IndexAny(text, ",]} \t\r\n"); n < 0 {
			return len(text), 0, 0
		}
		return n, 0, 0
	}
	// arrays has a bit for each open bracket, the innermost one lowest. Those that are shifted out count as objects.
	var arrays uint64
	for depth, isName := 0, false; n < len(text); n++ {
		switch text[n] {
		case '"':
			start := n + 1
			n = endOfString(text, start)
			if isName {
				longestName = max(longestName, n-start)
			}
		case '{':
			depth, arrays, isName = depth+1, arrays<<1, true
			deepest = max(deepest, depth)
		case '[':
			depth, arrays, isName = depth+1, arrays<<1|1, false
			deepest = max(deepest, depth)
		case '}', ']':
			depth, arrays = depth-1, arrays>>1
		case ',':
			isName = arrays&1 == 0
		case ':':
			isName = false
		}
		if depth == 0 {
			return min(n+1, len(text)), deepest, longestName
		}
	}
	return len(text), deepest, longestName
}

// endOfString returns the index of the quote that ends the string whose content begins at start, or else len(text).
func endOfString(text []byte, start int) int {
	for from := start; ; {
		i := bytes.IndexByte(text[from:], '"')
		if i < 0 {
			return len(text)
		}
		end, backslashes := from+i, 0
		for end-backslashes > start && text[end-backslashes-1] == '\\' {
			backslashes++
		}
		if backslashes%2 == 0 {
			return end
		}
		from = end + 1
	}
}

func skipSpace(text []byte) []byte {
	for len(text) > 0 && (text[0] == ' ' || text[0] == '\n' || text[0] == '\t' || text[0] == '\r') {
		text = text[1:]
	}
	return text
}

// IsNull reports whether v is null.
func (v Value) IsNull() bool { return v[0] == 'n' }

// Want returns a *TypeError unless v is null, or begins with that bracket or quote.
func (v Value) Want(first byte) error {
	if v[0] == first || v.IsNull() {
		return nil
	}
	return v.wrong()
}

// Items yields the elements of an array, or the names and values of an object in turns. Of null it
// yields nothing.
func (v Value) Items() iter.Seq[Value] {
	return func(yield func(Value) bool) {
		for item, rest := next(v); item != nil && yield(item); {
			item, rest = next(rest)
		}
	}
}

// next returns the item behind the bracket, comma or colon that text begins with; nil at the end.
func next(text []byte) (item Value, rest []byte) {
	if c := text[0]; c == ']' || c == '}' || c == 'n' {
		return nil, nil
	}
	if text = skipSpace(text[1:]); text[0] == ']' || text[0] == '}' {
		return nil, nil
	}
	n, _, _ := extent(text)
	return text[:n], skipSpace(text[n:])
}

// Members calls decode for each member of an object that has one of the names, with that name. It
// returns the first error. Any other member is an error, unless others is set. Null has no members.
func (v Value) Members(names []string, others bool, decode func(name string, v Value) error) error {
	if err := v.Want('{'); err != nil {
		return err
	}
	for quoted, rest := next(v); quoted != nil; quoted, rest = next(rest) {
		var member Value
		member, rest = next(rest)
		given := unquote(quoted)
		name := find(names, given)
		if name == "" && !others {
			return fmt.Errorf("json: unknown field %q", clip(given))
		} else if name == "" {
			continue
		}
		if err := decode(name, member); err != nil {
			if e, ok := err.(*TypeError); ok && e.Member == "" {
				e.Member = name
			}
			return err
		}
	}
	return nil
}

func find(names []string, given []byte) string {
	for _, name := range names {
		if bytes.EqualFold([]byte(name), given) {
			return name
		}
	}
	return ""
}

// clip returns as much of what a client sent as an error repeats.
func clip(b []byte) []byte { return b[:min(len(b), 100)] }

// A TypeError says that a value is of the wrong kind, or out of range.
type TypeError struct {
	Member string // the member with the wrong value; empty if the value is in no object
	Found  string // such as "array" or "number -1"
}

// Error implements error.
func (e *TypeError) Error() string {
	if e.Member == "" {
		return "json: cannot unmarshal " + e.Found
	}
	return "json: cannot unmarshal " + e.Found + " into field " + e.Member
}

func (v Value) wrong() error {
	switch v[0] {
	case '{':
		return &TypeError{Found: "object"}
	case '[':
		return &TypeError{Found: "array"}
	case '"':
		return &TypeError{Found: "string"}
	case 't', 'f':
		return &TypeError{Found: "bool"}
	}
	return &TypeError{Found: "number"}
}
