package httpapi

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// Unbuffered returns a writer for the body of a Stream, which sends each write at once.
//
// A change wakes all clients of a stream, each for some hundred bytes, and the buffers of net/http are then a good part
// of the cost. So once the header has left, short writes go straight to the connection, each as one HTTP chunk.
func Unbuffered(w http.ResponseWriter, r *http.Request) io.Writer {
	u := &unbuffered{w: w}
	if r.Method == http.MethodGet && r.ProtoAtLeast(1, 1) { // other responses aren't chunked
		u.conn = connOf(r)
	}
	return u
}

type unbuffered struct {
	w       http.ResponseWriter
	conn    *conn     // nil if all has to go through w
	flushed time.Time // when the last write through w began, which has renewed the write deadline
}

var errClientGone = errors.New("the client is gone, or doesn't read")

var chunks = sync.Pool{New: func() any { return new([]byte) }}

func (u *unbuffered) Write(b []byte) (int, error) {
	if u.conn == nil || len(b) == 0 || len(b) >= lengthFrom || u.flushed.IsZero() || time.Since(u.flushed) > time.Second {
		u.flushed = time.Now()
		n, err := u.w.Write(b)
		if err == nil {
			err = http.NewResponseController(u.w).Flush()
		}
		return n, err
	}
	chunk := chunks.Get().(*[]byte)
	defer chunks.Put(chunk)
	*chunk = append(strconv.AppendInt((*chunk)[:0], int64(len(b)), 16), "\r\n"...)
	*chunk = append(append(*chunk, b...), "\r\n"...)
	if _, err := u.conn.Write(*chunk); err != nil {
		_ = u.conn.Conn.Close() // nothing may follow a part of a chunk; it may be closed already
		return 0, errClientGone
	}
	return len(b), nil
}
