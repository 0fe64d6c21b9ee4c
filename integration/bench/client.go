//go:build linux

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"sync"
	"time"
)

// An endpoint is the HTTP API of a gateway or of Consul, and the token to send there, if any.
type endpoint struct{ addr, token string }

// A client sends one request at a time over a connection of its own, and never retries. Unlike an
// http.Client it needs no goroutines and holds no answer in memory, so that ten thousand of them
// leave the CPUs to the system under test.
type client struct {
	endpoint
	ctx     context.Context // closes the connection when it is done
	timeout time.Duration   // limits one request; 0 means no limit
	id      int             // among the clients of one measurement
	index   uint64          // X-Consul-Index of the last answer

	conn    net.Conn
	in      *bufio.Reader
	release func() bool
}

// client returns a client that connects with its first request. It must be closed.
func (e endpoint) client(ctx context.Context) *client { return &client{endpoint: e, ctx: ctx} }

func (c *client) close() {
	if c.conn != nil {
		c.release()
		_ = c.conn.Close() // nothing is left to send
		c.conn = nil
	}
}

// An answer summarizes a body. The benchmark's keys and values have no braces, quotes or line
// breaks, so counting these characters counts the entries of a list.
type answer struct {
	head                   []byte // the first KiB
	objects, quotes, lines int
}

func (a *answer) Write(p []byte) (int, error) {
	a.head = append(a.head, p[:min(len(p), 1024-len(a.head))]...)
	a.objects += bytes.Count(p, []byte{'{'})
	a.quotes += bytes.Count(p, []byte{'"'})
	a.lines += bytes.Count(p, []byte{'\n'})
	return len(p), nil
}

// flags returns the Flags of the first entry. Scenarios keep counters and change marks there.
func (a *answer) flags() uint64 {
	_, rest, _ := bytes.Cut(a.head, []byte(`"Flags":`))
	digits, _, _ := bytes.Cut(rest, []byte{','})
	flags, _ := strconv.ParseUint(string(digits), 10, 64)
	return flags
}

// A failure is a request without a correct answer. Failures are counted by their cause.
type failure struct {
	cause, detail string
	refusal       bool // the server has shed load, as it may
}

func (f *failure) Error() string { return f.cause + ": " + f.detail }

// errorName finds the name of an error in both of ringkv's forms: JSON, and text below /v1/.
var errorName = regexp.MustCompile(`"error":"(\w+)"|\((\w+)\)\s*$`)

func statusFailure(status int, body []byte) *failure {
	f := &failure{cause: strconv.Itoa(status), detail: string(bytes.TrimSpace(body))}
	if m := errorName.FindSubmatch(body); m != nil {
		name := cmp.Or(string(m[1]), string(m[2]))
		f.cause, f.refusal = f.cause+" "+name, name == "overloaded"
	}
	return f
}

// expect fails unless an answer has the right number of entries.
func expect(got, want int) error {
	if got == want {
		return nil
	}
	return &failure{cause: "wrong answer", detail: fmt.Sprintf("%d entries, want %d", got, want)}
}

var buffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// do sends a request. Anything but a complete answer with status 200 is a *failure.
func (c *client) do(method, path, body string) (a answer, err error) {
	response, err := c.exchange(method, path, body, &a)
	if err != nil || response.Close {
		c.close()
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return a, &failure{cause: "timeout", detail: err.Error()}
	case err != nil:
		return a, &failure{cause: "connection", detail: cmp.Or(c.ctx.Err(), err).Error()}
	case response.StatusCode != http.StatusOK:
		return a, statusFailure(response.StatusCode, a.head)
	}
	c.index, _ = strconv.ParseUint(response.Header.Get("X-Consul-Index"), 10, 64)
	return a, nil
}

// send returns a response whose body has yet to be read.
func (c *client) send(method, path, body string) (*http.Response, error) {
	if c.conn == nil {
		conn, err := new(net.Dialer).DialContext(c.ctx, "tcp", c.addr)
		if err != nil {
			return nil, err
		}
		c.conn, c.in = conn, bufio.NewReader(conn)
		c.release = context.AfterFunc(c.ctx, func() { _ = conn.Close() })
	}
	if c.timeout > 0 {
		if err := c.conn.SetDeadline(time.Now().Add(c.timeout)); err != nil {
			return nil, err
		}
	}
	token := ""
	if c.token != "" {
		token = "X-Consul-Token: " + c.token + "\r\n"
	}
	if _, err := fmt.Fprintf(c.conn, "%s %s HTTP/1.1\r\nHost: %s\r\n%sContent-Length: %d\r\n\r\n%s",
		method, path, c.addr, token, len(body), body); err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(c.in, nil)
	if err == nil && response.StatusCode == http.StatusForbidden {
		reason, _ := io.ReadAll(io.LimitReader(response.Body, 1<<10)) // the status is a failure with any body
		reportDenial(c.ctx, fmt.Sprintf("%s %s at %s: %s", method, path, c.addr, bytes.TrimSpace(reason)))
	}
	return response, err
}

func (c *client) exchange(method, path, body string, into io.Writer) (*http.Response, error) {
	response, err := c.send(method, path, body)
	if err != nil {
		return nil, err
	}
	buffer := buffers.Get().(*[64 << 10]byte)
	defer buffers.Put(buffer)
	_, err = io.CopyBuffer(into, response.Body, buffer[:])
	return response, err
}

// get returns a whole body, which it reads over a new connection.
func (e endpoint) get(ctx context.Context, path string) ([]byte, error) {
	c := e.client(ctx)
	defer c.close()
	var body bytes.Buffer
	response, err := c.exchange("GET", path, "", &body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = statusFailure(response.StatusCode, body.Bytes())
	}
	return body.Bytes(), err
}

// metric returns the value of a metric without labels.
func (e endpoint) metric(ctx context.Context, name string) (float64, error) {
	metrics, err := e.get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	return numberAfter(string(metrics), name)
}

// expectBody sends a request whose answer must have some text in its first KiB.
func (c *client) expectBody(method, path, body, want string) error {
	a, err := c.do(method, path, body)
	if err == nil && !bytes.Contains(a.head, []byte(want)) {
		return &failure{cause: "wrong answer", detail: fmt.Sprintf("%s %s gave %q, want %q", method, path, a.head, want)}
	}
	return err
}

// entries reads a key or a list with values, which must have so many entries.
func (c *client) entries(path string, want int) (answer, error) {
	a, err := c.do("GET", path, "")
	return a, cmp.Or(err, expect(a.objects, want))
}

// list reads the keys with a prefix. query begins with "keys" or is "recurse".
func (c *client) list(prefix, query string, want int) error {
	a, err := c.do("GET", "/v1/kv/"+prefix+"?"+query, "")
	if query == "recurse" {
		return cmp.Or(err, expect(a.objects, want))
	}
	return cmp.Or(err, expect(a.quotes/2, want))
}

// watch is a blocking query for what has changed since the client's last answer. It returns the
// flags of the first entry. path must have a query already.
func (c *client) watch(path string, want int) (flags uint64, err error) {
	before := c.index
	a, err := c.entries(fmt.Sprintf("%s&wait=10m&index=%d", path, before), want)
	if err == nil && c.index == before {
		err = &failure{cause: "did not wait", detail: "the index is the same", refusal: true}
	}
	return a.flags(), err
}

// put stores a value of the usual size with flags.
func (c *client) put(key string, flags uint64) error {
	_, err := c.do("PUT", fmt.Sprintf("/v1/kv/%s?flags=%d", key, flags), value)
	return err
}

// increment reads the counter in a key's flags, and tries once to raise it with ?cas.
func (c *client) increment(key string) (won bool, err error) {
	a, err := c.entries("/v1/kv/"+key, 1)
	if err != nil {
		return false, err
	}
	a, err = c.do("PUT", fmt.Sprintf("/v1/kv/%s?cas=%d&flags=%d", key, c.index, a.flags()+1), value)
	return err == nil && bytes.HasPrefix(a.head, []byte("true")), err
}

// expectTrue checks the answer to a PUT.
func expectTrue(a answer, err error) error {
	if err == nil && !bytes.HasPrefix(a.head, []byte("true")) {
		return wrongAnswer(a)
	}
	return err
}

func wrongAnswer(a answer) error { return &failure{cause: "wrong answer", detail: string(a.head)} }
