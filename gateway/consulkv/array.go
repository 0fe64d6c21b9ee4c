package consulkv

import (
	"bufio"
	"bytes"
	"encoding/json"
	"net/http"
	"strconv"
	"sync"

	"ringkv/gateway/httpapi"
)

// An array is a JSON array that is sent while it is made. Its first 64 KiB are kept back. So if an
// error comes early, the answer can still have the error's status.
type array struct {
	w      http.ResponseWriter
	pretty bool
	out    *bufio.Writer
	n      int // number of elements so far
}

// buffers has the *bufio.Writer of arrays that have ended.
var buffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 64<<10) }}

func newArray(w http.ResponseWriter, q *query) *array {
	a := &array{w: w, pretty: q.Has("pretty")}
	a.out = buffers.Get().(*bufio.Writer)
	a.out.Reset(a)
	a.write("[")
	return a
}

// Write implements io.Writer for out.
func (a *array) Write(b []byte) (int, error) {
	a.w.Header().Set("Content-Type", "application/json")
	return a.w.Write(b)
}

func (a *array) write(s string) { _, _ = a.out.WriteString(s) } // Flush reports any error

// add adds an element, which is JSON.
func (a *array) add(element []byte) error {
	if a.n > 0 {
		a.write(",")
	}
	if a.pretty {
		lines := bytes.NewBufferString("\n" + indent)
		if err := json.Indent(lines, element, indent, indent); err != nil {
			return err
		}
		element = lines.Bytes()
	}
	a.n++
	_, err := a.out.Write(element)
	return err
}

// end sends the rest. The array must not be used afterwards.
func (a *array) end() error {
	if a.pretty && a.n > 0 {
		a.write("\n")
	}
	a.write("]")
	if a.pretty {
		a.write("\n")
	}
	if !httpapi.Begun(a.w) {
		a.w.Header().Set("Content-Length", strconv.Itoa(a.out.Buffered()))
	}
	err := a.out.Flush()
	a.out.Reset(nil)
	buffers.Put(a.out)
	return err
}
