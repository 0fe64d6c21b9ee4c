package httpapi

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/gin-gonic/gin"

	"ringkv/gateway/record"
)

// Header values that are always the same are shared by all answers. Nothing changes them.
var (
	jsonType        = []string{"application/json"}
	problemType     = []string{"application/problem+json"}
	textType        = []string{"text/plain; charset=utf-8"}
	octetStream     = []string{"application/octet-stream"}
	noCache         = []string{"no-cache"} // a cache may keep it, and must ask before use
	noStore         = []string{"no-store"}
	nosniff         = []string{"nosniff"}
	sandbox         = []string{"sandbox"}
	varyAccept      = []string{"Accept"}
	retryAfter      = []string{"1"} // second
	connectionClose = []string{"close"}
	staleAnswer     = []string{"true"}
)

// An answer gives the client time to take it, from its first byte on. If the length is known, the
// time is for the whole: whoever trickles bytes would hold memory that others need. If not, each
// piece has a time of its own. So a stream may last for hours.
type answer struct {
	gin.ResponseWriter
	asked time.Time // when the request came
}

const streamTime = 30 * time.Second // for a piece, besides what its length takes

func (a *answer) Write(b []byte) (int, error) {
	if length, known := a.Header()["Content-Length"]; !known {
		// For a short answer to a new request, the server's own deadline will do.
		if a.Written() || len(b) >= lengthFrom || time.Since(a.asked) > time.Second {
			a.allow(streamTime, len(b))
		}
	} else if !a.Written() {
		size, _ := strconv.Atoi(length[0])
		a.allow(bodyGrace, size)
	}
	return a.ResponseWriter.Write(b)
}

// allow sets the deadline. It may fail only if the connection is closed. Then the next Write fails,
// too.
func (a *answer) allow(grace time.Duration, size int) {
	deadline := time.Now().Add(grace + transfer(int64(size)))
	_ = http.NewResponseController(a.ResponseWriter).SetWriteDeadline(deadline)
}

// WriteString takes the place of gin's, which would not set a deadline. io.WriteString calls it.
func (a *answer) WriteString(s string) (int, error) { return a.Write([]byte(s)) }

// Unwrap is for http.ResponseController.
func (a *answer) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// Begun reports whether a part of the answer is out, so that its headers can't change any more. A
// Handler got w.
func Begun(w http.ResponseWriter) bool { return w.(gin.ResponseWriter).Written() }

// net/http finds the length of shorter bodies by itself.
const lengthFrom = 2048

// send writes the head and the body of an answer. If the client is gone, that is no error of ours,
// and nobody is left to hear of it.
func send(w http.ResponseWriter, status int, body []byte) {
	if len(body) >= lengthFrom {
		w.Header()["Content-Length"] = []string{strconv.Itoa(len(body))}
	}
	w.WriteHeader(status)
	_, _ = w.Write(body)
}

// Text answers with lines for people.
func Text(w http.ResponseWriter, status int, body string) {
	h := w.Header()
	h["Content-Type"] = textType
	h["Cache-Control"] = noStore
	h["X-Content-Type-Options"] = nosniff
	send(w, status, []byte(body))
}

// JSON answers with v, indented for people.
func JSON(w http.ResponseWriter, status int, v any) error {
	body, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return newProblem(Internal, "the answer can't be shown as JSON")
	}
	return RawJSON(w, status, append(body, '\n'))
}

// RawJSON answers with a body that is JSON already.
func RawJSON(w http.ResponseWriter, status int, body []byte) error {
	h := w.Header()
	h["Content-Type"] = jsonType
	h["Cache-Control"] = noStore
	send(w, status, body)
	return nil
}

// The bodies of the successful answers are put together by hand: they are all that a busy gateway
// ever writes.

// appendStart appends the beginning that they share.
func appendStart(b []byte, key string) []byte {
	return AppendString(append(b, `{"success":true,"key":`...), key)
}

func putBody(key string, v record.Version) []byte {
	b := appendStart(make([]byte, 0, len(key)+96), key)
	return append(v.AppendText(append(b, `,"version":"`...)), `"}`...)
}

func deleteBody(key string, deleted bool) []byte {
	return append(strconv.AppendBool(append(appendStart(nil, key), `,"deleted":`...), deleted), '}')
}

func appendGet(b []byte, key string, r *record.Record) []byte {
	b = append(AppendValue(appendStart(b, key), r.Value), `,"version":"`...)
	return append(r.Known().AppendText(b), `"}`...)
}

// buffers of answers with values are used again: they would be most of the garbage.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// AppendValue appends the members of an object that show a value: ,"value":"…" as text if it is
// UTF-8, else as base64 with ,"encoding":"base64".
func AppendValue(b, value []byte) []byte {
	encode, _, after := encodingOf(value)
	return append(encode(append(b, `,"value":"`...), value), after...)
}

// encodingOf returns what puts a value into a JSON string, how many bytes that makes of it, and
// what comes behind them.
func encodingOf(value []byte) (encode func(b, value []byte) []byte, size int, after string) {
	if utf8.Valid(value) {
		return appendEscaped[[]byte], escapedLen(value), `"`
	}
	return base64.StdEncoding.AppendEncode, base64.StdEncoding.EncodedLen(len(value)),
		`","encoding":"base64"`
}

// piece is how much of a large value is put into JSON at a time, a multiple of 3 as base64 wants
// it. As JSON a value takes up to six times its size; so that this doesn't stand in memory, it is
// written piece by piece.
const piece = 24 << 10

// streamGet answers with what appendGet appends.
func streamGet(w http.ResponseWriter, key string, r *record.Record) {
	encode, size, after := encodingOf(r.Value)
	before := append(appendStart(nil, key), `,"value":"`...)
	end := append(r.Known().AppendText([]byte(after+`,"version":"`)), `"}`...)
	w.Header()["Content-Length"] = []string{strconv.Itoa(len(before) + size + len(end))}
	w.WriteHeader(http.StatusOK)
	_, err := w.Write(before)
	buf := buffers.Get().(*[]byte)
	defer buffers.Put(buf)
	for rest := r.Value; len(rest) > 0 && err == nil; {
		n := min(len(rest), piece)
		*buf = encode((*buf)[:0], rest[:n])
		rest = rest[n:]
		_, err = w.Write(*buf)
	}
	if err == nil {
		_, _ = w.Write(end) // if this fails, the client is gone
	}
}

// AppendString appends s as a JSON string (RFC 8259): quote, backslash and the controls below space
// are escaped, and nothing else. s is UTF-8.
func AppendString[S string | []byte](b []byte, s S) []byte {
	return append(appendEscaped(append(b, '"'), s), '"')
}

// escapes are what stands in a JSON string for bytes that can't. All others stand for themselves.
var escapes = func() (t [256]string) {
	for c := range ' ' {
		t[c] = fmt.Sprintf(`\u%04x`, c)
	}
	t['\n'], t['\r'], t['\t'], t['"'], t['\\'] = `\n`, `\r`, `\t`, `\"`, `\\`
	return t
}()

func appendEscaped[S string | []byte](b []byte, s S) []byte {
	if record.Plain([]byte(s)) {
		return append(b, s...)
	}
	from := 0
	for i := range len(s) {
		if escape := escapes[s[i]]; escape != "" {
			b = append(append(b, s[from:i]...), escape...)
			from = i + 1
		}
	}
	return append(b, s[from:]...)
}

// escapedLen returns how many bytes appendEscaped appends.
func escapedLen(s []byte) int {
	n := len(s)
	if record.Plain(s) {
		return n
	}
	for _, c := range s {
		if escape := escapes[c]; escape != "" {
			n += len(escape) - 1
		}
	}
	return n
}

// wantsRaw reports whether an Accept without JSON asks for the bytes of the value without the
// envelope. Accept: */* alone, as curl sends it, asks for nothing. What has q=0 is refused
// (RFC 9110, 12.4.2).
func wantsRaw(r *http.Request) bool {
	asked := false
	for _, list := range r.Header["Accept"] {
		for list != "" {
			var one string
			one, list, _ = strings.Cut(list, ",")
			one, parameters, _ := strings.Cut(one, ";")
			one = strings.TrimSpace(one)
			json, refused := isJSON(one), isRefused(parameters)
			switch {
			case one == "*/*", !strings.Contains(one, "/"): // the latter is no media type
			case json && !refused:
				return false
			case json == refused: // bytes are wanted, or JSON isn't
				asked = true
			}
		}
	}
	return asked
}

// isRefused reports whether the parameters of a media type give it the weight 0.
func isRefused(parameters string) bool {
	for parameters != "" {
		var p string
		p, parameters, _ = strings.Cut(parameters, ";")
		name, value, _ := strings.Cut(strings.TrimSpace(p), "=")
		if strings.EqualFold(name, "q") {
			return strings.Contains(value, "0") && strings.Trim(value, "0.") == ""
		}
	}
	return false
}

func isJSON(mediaType string) bool {
	return strings.EqualFold(mediaType, "application/json") ||
		strings.EqualFold(mediaType, "application/problem+json") ||
		strings.EqualFold(mediaType, "application/*")
}

const maxType = 256 // bytes of a Content-Type

// ValueType returns the type to store with a value, empty if none was given. What curl -d sends of
// itself counts as none.
func ValueType(h http.Header) (string, error) {
	given := h["Content-Type"]
	switch {
	case len(given) == 0:
		return "", nil
	case len(given) > 1:
		return "", newProblem(BadRequest, "more than one Content-Type: send one, or none")
	case len(given[0]) > maxType:
		return "", newProblem(BadRequest, "a Content-Type has at most 256 bytes")
	case !plainText(given[0]):
		return "", newProblem(BadRequest, "a Content-Type is text without control characters")
	}
	essence, _, _ := strings.Cut(given[0], ";")
	if strings.EqualFold(strings.TrimSpace(essence), "application/x-www-form-urlencoded") {
		return "", nil
	}
	return given[0], nil
}
