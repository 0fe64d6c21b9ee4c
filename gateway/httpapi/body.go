package httpapi

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ringkv/gateway/limits"
)

// Each piece of a body, 24 KiB, has pieceTime to come in. So a client may be slow. But whoever
// stops, or trickles bytes, doesn't go on holding memory that others need.
//
// While memory is short, a body may take no more than an answer with a large value: bodyGrace, and
// the time that its length takes at bodyRate.
const (
	pieceTime = 15 * time.Second
	bodyGrace = 5 * time.Second
	bodyRate  = 128 << 10 // bytes a second
)

// bodySize returns how many bytes a body may turn out to have: its length where that is given, the
// cap where it comes in chunks. It reads nothing.
func bodySize(r *http.Request, maxValue int64) (int64, error) {
	if r.ContentLength > maxValue {
		return 0, tooLarge(maxValue)
	}
	if r.ContentLength < 0 {
		return maxValue, nil
	}
	// net/http takes a request with neither length nor chunks for an empty one. An empty value has
	// to be meant.
	if r.ContentLength == 0 && len(r.Header["Content-Length"]) == 0 {
		return 0, newProblem(LengthRequired,
			"send Content-Length, 0 for an empty value, or Transfer-Encoding: chunked. curl does with -d ''")
	}
	return r.ContentLength, nil
}

func tooLarge(most int64) error {
	return newProblem(ValueTooLarge,
		fmt.Sprintf("the value has more than the %d bytes that this server takes: see -max-value", most))
}

// readBody reads the whole body, of size bytes at most as bodySize said. What it returns is nobody
// else's.
func (v *Values) readBody(w http.ResponseWriter, r *http.Request, size int64) ([]byte, error) {
	if size == 0 {
		return nil, nil
	}
	began, control := time.Now(), http.NewResponseController(w)
	value := make([]byte, 0, max(r.ContentLength, 0))
	for left := 0; ; { // bytes of the present piece
		if left <= 0 {
			left = piece
			until := time.Since(began) + v.pieceTime
			if v.used.Load() > v.MaxInflight/4*3 {
				until = min(until, bodyGrace+transfer(size))
			}
			// Where the connection knows no deadlines, the server's own have to do.
			_ = control.SetReadDeadline(began.Add(until))
		}
		if len(value) == cap(value) { // a body in chunks
			value = slices.Grow(value, bytes.MinRead)
		}
		n, err := r.Body.Read(value[len(value):cap(value)])
		value, left = value[:len(value)+n], left-n
		switch {
		case int64(len(value)) > size:
			return nil, tooLarge(size)
		case int64(len(value)) == r.ContentLength, r.ContentLength < 0 && err == io.EOF:
			// From here on the deadline would cancel the request in the coordinator's hands.
			_ = control.SetReadDeadline(time.Time{})
			r.Body = http.NoBody // says to sendError that nothing is left to come
			return value, nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			return nil, newProblem(BodyTimeout, "the body stopped coming, or came too slowly. "+
				"Nothing was stored: send it again, at least 24 KiB in each 15 seconds")
		case err != nil:
			return nil, newProblem(BadRequest,
				"the body was cut short or is invalid; nothing was stored")
		}
	}
}

func transfer(size int64) time.Duration {
	return time.Duration(float64(size) / bodyRate * float64(time.Second))
}

// bodyPending reports whether the client has a body to send that hasn't been read to its end.
func bodyPending(r *http.Request) bool {
	return r.ContentLength != 0 && r.Body != http.NoBody
}

// Values bounds what the values of requests take in memory at once. All routes of a router share
// it.
type Values struct {
	Limits
	pieceTime time.Duration
	used      atomic.Int64  // bytes
	heads     atomic.Int64  // of these, bytes for large heads: see head.go
	limit     *limits.Limit // of MaxInflight
}

// Read returns the body of a request, if it has at most `most` bytes. The caller gives back the
// room that it takes.
func (v *Values) Read(w http.ResponseWriter, r *http.Request, most int64) ([]byte, error) {
	size, err := bodySize(r, most)
	if err != nil {
		return nil, err
	}
	if err := v.Take(int(size)); err != nil {
		return nil, err
	}
	body, err := v.readBody(w, r, size)
	v.Give(int(size) - len(body)) // one in chunks may be shorter than it could be
	return body, err
}

// ReadDecoded is Read for a value that a client may have zipped for the way.
func (v *Values) ReadDecoded(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	coding := strings.ToLower(strings.Join(r.Header["Content-Encoding"], ","))
	zipped := coding == "gzip" || coding == "x-gzip"
	if !zipped && coding != "" && coding != "identity" {
		return nil, newProblem(NotSupported, "the only Content-Encoding that is known here is gzip: "+
			"to store the bytes as they are, leave it out")
	}
	body, err := v.Read(w, r, v.MaxValue)
	if !zipped || err != nil {
		return body, err
	}
	defer v.Give(len(body))
	return v.unzip(body)
}

// unzip returns what is in a gzip file. Its last bytes say how much that is (RFC 1952, 2.3.1), so
// that it takes no more memory than it may.
func (v *Values) unzip(file []byte) ([]byte, error) {
	bad := newProblem(BadRequest, "the body is not one valid gzip file, as Content-Encoding says")
	in, err := gzip.NewReader(bytes.NewReader(file))
	if err != nil {
		return nil, bad
	}
	size := int64(binary.LittleEndian.Uint32(file[len(file)-4:]))
	if size > v.MaxValue {
		return nil, tooLarge(v.MaxValue)
	}
	if err := v.Take(int(size)); err != nil {
		return nil, err
	}
	var value bytes.Buffer
	value.Grow(int(size) + bytes.MinRead)
	if n, err := value.ReadFrom(io.LimitReader(in, size+1)); err != nil || n != size {
		v.Give(int(size))
		return nil, bad
	}
	return value.Bytes(), nil
}

// Take makes room for n bytes, and says at once if there is none. Give gives the room back.
func (v *Values) Take(n int) error {
	if v.used.Add(int64(n)) > v.MaxInflight {
		v.Give(n)
		v.limit.Reached()
		return newProblem(Overloaded,
			"the requests under way hold all the memory they may: try again in a moment")
	}
	return nil
}

// Give gives back room for n bytes.
func (v *Values) Give(n int) { v.used.Add(-int64(n)) }
