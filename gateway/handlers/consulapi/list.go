package consulapi

import (
	"bufio"
	"bytes"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"sync"

	"ringkv/gateway/httpapi"
)

// Indent is one level of ?pretty.
const Indent = "    "

// A List is a JSON array that is sent while it is made. Its first 64 KiB are kept back. So if an
// error comes early, the answer can still have the error's status.
type List struct {
	w          http.ResponseWriter
	pretty     bool
	mayBeEmpty bool // otherwise a list without keys gets 404
	out        *bufio.Writer
	n          int // number of elements so far
}

// buffers has the *bufio.Writer of lists that have ended.
var buffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 64<<10) }}

// NewList begins the response to a list of prefix.
func NewList(w http.ResponseWriter, prefix string, q url.Values) *List {
	l := &List{w: w, pretty: q.Has("pretty"), mayBeEmpty: q.Has("next_token") || (q.Has("keys") && prefix == "")}
	l.out = buffers.Get().(*bufio.Writer)
	l.out.Reset(l)
	l.write("[")
	return l
}

// Write implements io.Writer for out.
func (l *List) Write(b []byte) (int, error) {
	l.w.Header().Set("Content-Type", "application/json")
	return l.w.Write(b)
}

func (l *List) write(s string) { _, _ = l.out.WriteString(s) } // Flush reports any error

// Add adds an element, which is JSON.
func (l *List) Add(element []byte) error {
	if l.n > 0 {
		l.write(",")
	}
	if l.pretty {
		lines := bytes.NewBufferString("\n" + Indent)
		if err := json.Indent(lines, element, Indent, Indent); err != nil {
			return err
		}
		element = lines.Bytes()
	}
	l.n++
	_, err := l.out.Write(element)
	return err
}

// NotFound reports whether End would respond with 404.
func (l *List) NotFound() bool { return l.n == 0 && !l.mayBeEmpty }

// End sends the rest, and returns the handler's result. The List must not be used afterwards.
func (l *List) End() error {
	defer buffers.Put(l.out)
	defer l.out.Reset(nil)
	if l.NotFound() {
		l.w.WriteHeader(http.StatusNotFound)
		return httpapi.NotFound
	}
	if l.pretty && l.n > 0 {
		l.write("\n")
	}
	l.write("]")
	if l.pretty {
		l.write("\n")
	}
	if !httpapi.Begun(l.w) {
		l.w.Header().Set("Content-Length", strconv.Itoa(l.out.Buffered()))
	}
	return l.out.Flush()
}
