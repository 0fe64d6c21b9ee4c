package strictjson

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"iter"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Text sets *into to the bytes of a string, which may lie in v. Null leaves it as it is.
func (v Value) Text(into *[]byte) error {
	if v[0] == '"' {
		*into = unquote(v)
	}
	return v.Want('"')
}

// String is Text for a string.
func (v Value) String(into *string) error {
	if v[0] != '"' {
		return v.Want('"')
	}
	s, size, plain := inside(v)
	if plain {
		*into = string(s)
		return nil
	}
	var out strings.Builder
	out.Grow(size)
	for r := range characters(s) {
		out.WriteRune(r)
	}
	*into = out.String()
	return nil
}

// Uint sets *into to a number. Null leaves it as it is.
func (v Value) Uint(into *uint64) error {
	return number(v, into, func(s string) (uint64, error) { return strconv.ParseUint(s, 10, 64) })
}

// Int is Uint for a number that may be negative.
func (v Value) Int(into *int64) error {
	return number(v, into, func(s string) (int64, error) { return strconv.ParseInt(s, 10, 64) })
}

func number[T any](v Value, into *T, parse func(string) (T, error)) error {
	if v.IsNull() {
		return nil
	}
	if v[0] != '-' && (v[0] < '0' || v[0] > '9') {
		return v.wrong()
	}
	n, err := parse(string(clip(v))) // a number long enough to be clipped is out of range anyway
	if err != nil {
		return &TypeError{Found: "number " + string(clip(v))}
	}
	*into = n
	return nil
}

// Bytes sets *into to the bytes of a string in base64, or of an array of numbers. Null makes it nil.
func (v Value) Bytes(into *[]byte) (err error) {
	switch v[0] {
	case 'n':
		*into = nil
	case '"':
		text := v[1 : len(v)-1]
		if utf8.Valid(text) { // invalid UTF-8 can't be base64 anyway
			text = unquote(v)
		}
		*into, err = base64.StdEncoding.AppendDecode([]byte{}, text)
	case '[':
		*into = make([]byte, 0, bytes.Count(v, []byte{','})+1)
		for item := range v.Items() {
			var n uint64
			if err := item.Uint(&n); err != nil {
				return err
			} else if n > 255 {
				return &TypeError{Found: "number " + string(item)}
			}
			*into = append(*into, byte(n))
		}
	default:
		return v.wrong()
	}
	return err
}

// inside returns what is between the quotes of a string, and how many bytes that stands for at most.
// If it is plain, it stands for itself.
func inside(v Value) (s []byte, size int, plain bool) {
	if s = v[1 : len(v)-1 : len(v)-1]; !utf8.Valid(s) {
		return s, 3 * len(s), false
	}
	return s, len(s), bytes.IndexByte(s, '\\') < 0
}

// unquote returns what a string stands for, which may lie in v.
func unquote(v Value) []byte {
	s, size, plain := inside(v)
	if plain {
		return s
	}
	out := make([]byte, 0, size)
	for r := range characters(s) {
		out = utf8.AppendRune(out, r)
	}
	return out
}

// characters yields those of the inside of a string. As in encoding/json, U+FFFD takes the place of
// each byte that isn't UTF-8, and of half a surrogate pair.
func characters(s []byte) iter.Seq[rune] {
	return func(yield func(rune) bool) {
		for len(s) > 0 {
			r, n := utf8.DecodeRune(s)
			if r == '\\' {
				r, n = unescape(s)
			}
			if s = s[n:]; !yield(r) {
				return
			}
		}
	}
}

// unescape returns the character of the escape that s begins with, and the length of that escape.
func unescape(s []byte) (r rune, n int) {
	if s[1] != 'u' {
		return rune("\"\\/\b\f\n\r\t"[strings.IndexByte(`"\/bfnrt`, s[1])]), 2
	}
	if r = codeUnit(s); !utf16.IsSurrogate(r) {
		return r, 6
	}
	if bytes.HasPrefix(s[6:], []byte(`\u`)) {
		if r = utf16.DecodeRune(r, codeUnit(s[6:])); r != utf8.RuneError {
			return r, 12
		}
	}
	return utf8.RuneError, 6
}

// codeUnit returns the number of the \uXXXX that s begins with.
func codeUnit(s []byte) rune {
	var unit [2]byte
	_, _ = hex.Decode(unit[:], s[2:6]) // the JSON is valid
	return rune(unit[0])<<8 | rune(unit[1])
}
