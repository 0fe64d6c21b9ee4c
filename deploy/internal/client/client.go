// Package client is the HTTP client of the ringkv command. It chooses a gateway, retries what may be
// retried, and turns each failure into a sentence that says what to do next.
//
// Start reading at Connect, then Client.Fetch.
package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/deploy/internal/input"
	"ringkv/deploy/internal/output"
	"ringkv/hashring/poll"
)

const (
	// Concurrency is the number of requests at a time for which connections are kept.
	Concurrency = 64
	// IdleTimeout limits the wait for the header of a response, and for each read of its body.
	IdleTimeout = 2 * time.Minute
	// The pause before a retry doubles from minBackoff. The retry after maxBackoff is the last.
	minBackoff = time.Second
	maxBackoff = 16 * time.Second

	maxRedirects = 10
	tokenHeader  = "X-Consul-Token"
)

// A Client sends HTTP requests to one gateway.
type Client struct {
	url      url.URL
	origin   string // where the URL came from, for messages; empty if the user gave it
	token    string
	refusal  *Failure // if set, the address is no gateway, and all requests fail with this
	HTTP     http.Client
	reached  atomic.Bool // the gateway has responded before, so its address is right
	announce sync.Once   // prints the notice about retries

	leftOut  atomic.Pointer[string] // see LeftOut
	warnings warnings
}

// A Request is an HTTP request to a gateway, without the address and credentials.
type Request struct {
	Method string // empty for GET
	Path   string // not encoded; a key in it may have any form, such as a//b
	Key    string // follows Path, or goes into the query if no path can name it; may be empty
	Query  url.Values
	Header http.Header
	Body   []byte

	idleTimeout time.Duration // replaces IdleTimeout with a shorter one, unless it is 0
}

// Fetch sends a request once, and returns a successful response, whose body is subject to
// IdleTimeout. Unless ctx has ended, the error is a *Failure.
func (c *Client) Fetch(ctx context.Context, r Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	if r.idleTimeout > 0 { // for the header
		defer time.AfterFunc(r.idleTimeout, func() { cancel(Truncated(errSilent)) }).Stop()
	}
	resp, err := c.send(ctx, r)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = &idleTimeoutBody{resp.Body, ctx, cancel, cmp.Or(r.idleTimeout, IdleTimeout)}
	return resp, nil
}

// do sends a request, and returns the response whatever its status.
func (c *Client) do(ctx context.Context, r Request) (*http.Response, error) {
	if c.refusal != nil {
		return nil, c.refusal
	}
	var connected atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	to := c.URLOf(r)
	req, err := http.NewRequestWithContext(traced, r.Method, to.String(), bytes.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, r.Header)
	req.Header.Set("User-Agent", "ringkv") // for ringkv top and the access log
	req.Header.Set(endMarkerHeader, "true")
	if c.token != "" {
		req.Header.Set(tokenHeader, c.token)
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), c.unreachable(err, connected.Load()))
	}
	return resp, nil
}

// URLOf returns the URL to which a request is sent.
func (c *Client) URLOf(r Request) url.URL {
	if r.keyInQuery() {
		query := url.Values{"key": {r.Key}}
		maps.Copy(query, r.Query)
		r.Query = query
	} else {
		r.Path += r.Key
	}
	to := c.url
	to.Path, to.RawPath = strings.TrimSuffix(to.Path, "/")+r.Path, ""
	to.RawQuery = r.Query.Encode()
	return to
}

// send is do, but turns anything other than a successful response into an error.
func (c *Client) send(ctx context.Context, r Request) (*http.Response, error) {
	resp, err := c.do(ctx, r)
	if err != nil {
		return nil, err
	}
	// Otherwise it may be only a proxy: see failureOf.
	if resp.StatusCode < http.StatusBadGateway && resp.StatusCode != http.StatusNotFound {
		c.reached.Store(true)
	}
	c.noteLeftOut(resp)
	c.warnings.print(resp)
	if err := checkEcho(r, resp); err != nil {
		_ = resp.Body.Close() // nothing is read from it
		return nil, err
	}
	// A proxy may answer with a page of its own, such as a login form. Only a value may be text.
	isValue := strings.HasSuffix(strings.Trim(resp.Header.Get("ETag"), `"`), "-raw") ||
		resp.Header.Get("X-Consul-Index") != ""
	isPage := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/") && !isValue
	// After a 301 or 302, net/http repeats any request as a GET, which would pass for the write.
	becameGet := r.Method != "" && resp.Request != nil && resp.Request.Method != r.Method
	if resp.StatusCode == http.StatusOK && !isPage && !becameGet {
		return resp, nil
	}
	defer resp.Body.Close()
	if becameGet {
		to := resp.Request.URL
		return nil, &Failure{NoEffect: true, Answer: Answer{Detail: fmt.Sprintf("%s redirects to "+
			"%s://%s, which loses the request: name that address with -gateway or RINGKV_GATEWAY",
			c.url.Host+c.origin, to.Scheme, to.Host)}}
	}
	return nil, c.failureOf(r, resp)
}

var errSilent = errors.New("the gateway went silent")

// An idleTimeoutBody is a response body that fails when the gateway sends nothing for timeout.
// Only the time within Read counts, so a slow consumer never triggers it.
type idleTimeoutBody struct {
	io.ReadCloser
	ctx     context.Context // the request's context, which cancel ends
	cancel  context.CancelCauseFunc
	timeout time.Duration
}

func (b *idleTimeoutBody) Read(p []byte) (int, error) {
	silence := time.AfterFunc(b.timeout, func() { b.cancel(errSilent) })
	defer silence.Stop()
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(b.ctx), err)
	}
	return n, err
}

func (b *idleTimeoutBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

// ErrUnreadable is the error of Decode.
var ErrUnreadable = errors.New("the gateway's answer can't be read")

// Decode decodes JSON that a gateway has sent.
func Decode(text []byte, into any) error {
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return nil
}

// Truncated returns the error for a response body that ended early. A retry may succeed.
func Truncated(err error) error {
	return &Failure{Answer: Answer{Detail: "the answer breaks off: " + err.Error()}, Transient: true}
}

// FetchJSON decodes the body of a response, and also returns it as it came.
func (c *Client) FetchJSON(ctx context.Context, r Request, into any) ([]byte, error) {
	resp, err := c.Fetch(ctx, r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20)) // /cluster takes 400 bytes per node
	if err != nil {
		return nil, Truncated(err)
	}
	return text, Decode(text, into)
}

// FetchLines is Fetch and EachLine.
func (c *Client) FetchLines(ctx context.Context, r Request, do func(line []byte) error) error {
	resp, err := c.Fetch(ctx, r)
	if err != nil {
		return err
	}
	return EachLine(resp, do)
}

// EachLine calls do with each line of a streamed response other than keep-alives and the end marker, and closes its
// body. If it returns nil, the stream was complete.
func EachLine(resp *http.Response, do func(line []byte) error) error {
	defer resp.Body.Close()
	limited, needsMarker := &io.LimitedReader{R: resp.Body}, resp.Header.Get(endMarkerHeader) != ""
	for in := bufio.NewReaderSize(limited, 256<<10); ; {
		limited.N = input.MaxLine
		line, err := in.ReadBytes('\n')
		switch {
		case err == io.EOF && len(line) == 0 && !needsMarker:
			return nil
		case err == io.EOF:
			return Truncated(io.ErrUnexpectedEOF)
		case err != nil:
			return Truncated(err)
		case isEndMarker(line):
			needsMarker = false // reading on to the end lets the connection serve again
			continue
		case string(line) == "\n":
			continue
		}
		if err := do(line); err != nil {
			return err
		}
	}
}

// Call is FetchJSON with retries after transient failures, for a request that is safe to repeat.
func (c *Client) Call(ctx context.Context, r Request, into any) error {
	return c.Retry(ctx, func() (bool, error) {
		_, err := c.FetchJSON(ctx, r, into)
		return false, err
	})
}

// FetchWithRetry is Fetch with retries after transient failures.
func (c *Client) FetchWithRetry(ctx context.Context, r Request) (resp *http.Response, err error) {
	err = c.Retry(ctx, func() (bool, error) {
		resp, err = c.Fetch(ctx, r)
		return false, err
	})
	return resp, err
}

// Retry calls try, with exponential backoff and jitter, until it succeeds, fails permanently, or
// has failed too often in a row without making progress. The first retry is announced on standard
// error.
func (c *Client) Retry(ctx context.Context, try func() (progressed bool, err error)) error {
	for wait := minBackoff; ; wait *= 2 {
		progressed, err := try()
		f, failed := errors.AsType[*Failure](err)
		if !failed || !f.Transient || ctx.Err() != nil {
			return err
		}
		if progressed {
			wait = minBackoff
		}
		if wait > maxBackoff {
			return err
		}
		c.announce.Do(func() { output.Hint("trying again, up to 5 times in a row: %v", err) })
		if poll.Pause(ctx, wait/2+rand.N(wait)); ctx.Err() != nil {
			return err
		}
	}
}
