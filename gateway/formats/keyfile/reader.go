package keyfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"

	"ringkv/gateway/formats/valuetext"
	"ringkv/hashring/protocol/record"
)

// A Reader reads the records of an export file: JSON Lines, also after tools have reformatted them,
// or the array of `consul kv export`. It takes the compressions and encodings that Unpack does.
//
// An error at the end of a file can mean that its earlier values were misread. So make a Survey
// before you store any.
type Reader struct {
	in   *bufio.Scanner // nil if the text is in memory
	text *bytes.Buffer  // the unread rest of a text in memory
	err  error          // the error from unpacking or reading the file

	array    bool // the reader is inside an array
	hadArray bool
	line     int // the line on which the last object begins, counted from 1
	next     int // the line on which the next object begins

	inLines, inArrays ambiguity
	last              evidence // what the last object has shown
	held              bool     // the last object is an entry of Consul's API whose lock is held

	at       int  // how many bytes of the next object split has scanned
	quoted   bool // split is inside a string
	depth    int  // how many braces split is inside
	previous byte // the last byte that split saw outside of strings, other than white space
}

// NewReader returns a reader of objects that have up to maxObject bytes.
func NewReader(in io.Reader, maxObject int) *Reader {
	text, err := Unpack(in)
	if err != nil {
		return &Reader{text: new(bytes.Buffer), err: err, next: 1}
	}
	r := &Reader{in: bufio.NewScanner(text), next: 1}
	r.in.Buffer(make([]byte, min(64<<10, maxObject)), maxObject)
	r.in.Split(r.split)
	return r
}

// NewTextReader returns a reader of text that is unpacked already. It doesn't copy the text, and
// its values stay valid as long as that does.
func NewTextReader(text []byte) *Reader { return &Reader{text: bytes.NewBuffer(text), next: 1} }

// Line returns the number of the line where the last key begins, or where an error is.
func (r *Reader) Line() int { return r.line }

// Next returns the next key, or io.EOF after the last one. Its value is valid until the next call.
func (r *Reader) Next() (rec record.Record, err error) {
	object := r.scan()
	if object != nil {
		if rec, err = r.parse(object); err == nil || r.err == nil { // else it was cut off by r.err
			return rec, err
		}
	} else {
		r.line = r.next
	}
	switch {
	case errors.Is(r.err, bufio.ErrTooLong):
		err = errors.New("this line is longer than any key with its value")
	case r.err != nil:
		err = fmt.Errorf("read the file: %w", r.err)
	case r.array:
		err = errors.New("the file breaks off: the array has no end")
	case r.inLines.unresolved():
		r.line, err = r.inLines.line, errBase64InLines
	case r.inArrays.unresolved():
		r.line, err = r.inArrays.line, errUnsureArray
	default:
		err = io.EOF
	}
	return record.Record{}, err
}

// scan returns the next object, or nil.
func (r *Reader) scan() []byte {
	if r.in == nil {
		advance, object, _ := r.split(r.text.Bytes(), true) // split never fails
		r.text.Next(advance)
		return object
	}
	found := r.in.Scan()
	if r.err = r.in.Err(); !found {
		return nil
	}
	return r.in.Bytes()
}

// sessionMember can't match within a string, where the quotes would be escaped.
var sessionMember = regexp.MustCompile(`"Session"\s*:\s*"[^"]`)

func (r *Reader) parse(object []byte) (record.Record, error) {
	r.held = false
	form := &r.inLines
	if object[0] != '{' && (valuetext.Marked(object).IsUTF16() || bytes.HasPrefix(object, []byte(gzipMagic))) {
		return record.Record{}, errors.New("another file begins here, in UTF-16 or compressed: import the " +
			"files one by one")
	} else if r.array && object[0] == '[' {
		return record.Record{}, errors.New("this is an array within an array: flatten it (jq add)")
	} else if r.array {
		form = &r.inArrays
	} else if rec, found, ok := parsePlain(object); ok {
		r.last = found
		form.add(r.last, r.line)
		return rec, nil
	}
	rec, found, err := parseAny(object, r.array)
	r.last, r.held = found, r.array && err == nil && sessionMember.Match(object)
	form.add(found, r.line)
	return rec, err
}

// tentative reports whether the values so far are only right if the rest of the file is.
func (r *Reader) tentative() bool { return r.hadArray || r.inLines.unresolved() }

// split is a bufio.SplitFunc for JSON objects. Input that isn't an object ends with its line, and
// so does an object with a newline inside a string. An object that lacks its closing brace ends
// where the next begins.
func (r *Reader) split(data []byte, atEOF bool) (advance int, token []byte, err error) {
	for r.at == 0 && advance < len(data) {
		// Files that cat has joined may each begin with a byte order mark.
		if rest := data[advance:]; r.isBetween(rest[0]) {
			advance++
		} else if rest[0] != valuetext.ByteOrderMark[0] {
			break
		} else if len(rest) < len(valuetext.ByteOrderMark) && !atEOF {
			return advance, nil, nil
		} else if bytes.HasPrefix(rest, []byte(valuetext.ByteOrderMark)) {
			advance += len(valuetext.ByteOrderMark)
		} else {
			break
		}
	}
	object := data[advance:]
	for ; r.at < len(object); r.at++ {
		switch c := object[r.at]; {
		case c == '\n' && (r.quoted || object[0] != '{'):
			return r.end(advance, object[:r.at])
		case c == '"':
			r.quoted, r.previous = !r.quoted, c
			if r.quoted {
				r.at += plainString(object[r.at+1:])
			}
		case r.quoted:
			if c == '\\' {
				r.at++ // skip the escaped byte
			}
		case c == '}' && r.depth <= 1,
			c == '{' && r.depth > 0 && r.previous != ':' && r.previous != '[' && r.previous != ',':
			return r.end(advance, object[:r.at+1])
		case c > ' ':
			if r.previous = c; c == '{' {
				r.depth++
			} else if c == '}' {
				r.depth--
			}
		}
	}
	if atEOF && len(object) > 0 {
		return r.end(advance, object)
	}
	return advance, nil, nil
}

// plainString returns the number of bytes before the next quote, or 0 if split has to look at each of them.
func plainString(text []byte) int {
	if end := bytes.IndexByte(text, '"'); end > 0 && record.Plain(text[:end]) {
		return end
	}
	return 0
}

// isBetween reports whether c stands between objects.
func (r *Reader) isBetween(c byte) bool {
	switch c {
	case '\n':
		r.next++
	case '[', ']':
		if r.array == (c == '[') {
			return false
		}
		r.array, r.hadArray = c == '[', true
	case ',':
		return r.array
	case ' ', '\t', '\r':
	default:
		return false
	}
	return true
}

// end is what split returns for an object, which begins at start.
func (r *Reader) end(start int, object []byte) (advance int, token []byte, err error) {
	r.line, r.at, r.quoted, r.depth = r.next, 0, false, 0
	r.next += bytes.Count(object, []byte{'\n'})
	return start + len(object), object, nil
}
