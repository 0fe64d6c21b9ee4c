package main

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
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/deploy/internal/input"
)

const (
	// idleTimeout limits the wait for the header of a response, and for each read of its body.
	idleTimeout = 2 * time.Minute
	// The pause before a retry doubles from minBackoff. The retry after maxBackoff is the last.
	minBackoff = time.Second
	maxBackoff = 16 * time.Second
)

// A client sends HTTP requests to one gateway.
type client struct {
	url      url.URL
	origin   string // where the URL came from, for messages; empty if the user gave it
	token    string
	http     http.Client
	reached  atomic.Bool // the gateway has responded before, so its address is right
	announce sync.Once   // prints the notice about retries
}

// A request is an HTTP request to a gateway, without the address and credentials.
type request struct {
	method string // empty for GET
	path   string // not encoded; a key in it may have any form, such as a//b
	query  url.Values
	header http.Header
	body   []byte
}

// fetch sends a request once, and returns a successful response, whose body is subject to
// idleTimeout. Unless ctx has ended, the error is a *failure.
func (c *client) fetch(ctx context.Context, r request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	resp, err := c.send(ctx, r)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = &idleTimeoutBody{resp.Body, ctx, cancel}
	return resp, nil
}

// do sends a request, and returns the response whatever its status.
func (c *client) do(ctx context.Context, r request) (*http.Response, error) {
	to := c.urlOf(r)
	req, err := http.NewRequestWithContext(ctx, r.method, to.String(), bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, r.header)
	if c.token != "" {
		req.Header.Set("X-Consul-Token", c.token)
	}
	return c.http.Do(req)
}

func (c *client) urlOf(r request) url.URL {
	to := c.url
	to.Path, to.RawPath = strings.TrimSuffix(to.Path, "/")+r.path, ""
	to.RawQuery = r.query.Encode()
	return to
}

// send is do, but turns anything other than a successful response into an error.
func (c *client) send(ctx context.Context, r request) (*http.Response, error) {
	resp, err := c.do(ctx, r)
	if err != nil {
		return nil, c.noResponse(ctx, err)
	}
	c.reached.Store(true)
	// A proxy may answer with a page of its own, such as a login form. Only a value may be text.
	isValue := strings.HasSuffix(strings.Trim(resp.Header.Get("ETag"), `"`), "-raw") ||
		resp.Header.Get("X-Consul-Index") != ""
	isPage := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/") && !isValue
	// After a 301 or 302, net/http repeats any request as a GET, which would pass for the write.
	becameGet := r.method != "" && resp.Request != nil && resp.Request.Method != r.method
	if resp.StatusCode == http.StatusOK && !isPage && !becameGet {
		return resp, nil
	}
	defer resp.Body.Close()
	if becameGet {
		to := resp.Request.URL
		return nil, &failure{noEffect: true, answer: answer{Detail: fmt.Sprintf("%s redirects to "+
			"%s://%s, which loses the request: name that address with -gateway or RINGKV_GATEWAY",
			c.url.Host+c.origin, to.Scheme, to.Host)}}
	}
	return nil, c.failureOf(r, resp)
}

// noResponse explains an error of do.
func (c *client) noResponse(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return c.unreachable(err)
}

// An idleTimeoutBody is a response body that fails when the gateway sends nothing for idleTimeout.
// Only the time within Read counts, so a slow consumer never triggers it.
type idleTimeoutBody struct {
	io.ReadCloser
	ctx    context.Context // the request's context, which cancel ends
	cancel context.CancelCauseFunc
}

func (b *idleTimeoutBody) Read(p []byte) (int, error) {
	silence := time.AfterFunc(idleTimeout, func() { b.cancel(errors.New("the gateway went silent")) })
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

func decode(text []byte, into any) error {
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("the gateway's answer can't be read: %w", err)
	}
	return nil
}

// truncated returns the error for a response body that ended early. A retry may succeed.
func truncated(err error) error {
	return &failure{answer: answer{Detail: "the answer breaks off: " + err.Error()}, transient: true}
}

// fetchJSON decodes the body of a response, and also returns it as it came.
func (c *client) fetchJSON(ctx context.Context, r request, into any) ([]byte, error) {
	resp, err := c.fetch(ctx, r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20)) // /cluster takes 400 bytes per node
	if err != nil {
		return nil, truncated(err)
	}
	return text, decode(text, into)
}

// eachLine calls do with each line of a streamed response. If it returns nil, the stream was
// complete.
func eachLine(list io.Reader, do func(line []byte) error) error {
	limited := &io.LimitedReader{R: list}
	for in := bufio.NewReaderSize(limited, 256<<10); ; {
		limited.N = input.MaxLine
		line, err := in.ReadBytes('\n')
		if err == io.EOF && len(line) == 0 {
			return nil
		} else if err != nil {
			return truncated(err)
		}
		if err := do(line); err != nil {
			return err
		}
	}
}

// fetchWithRetry is fetch with retries after transient failures.
func (c *client) fetchWithRetry(ctx context.Context, r request) (resp *http.Response, err error) {
	err = c.retry(ctx, func() (bool, error) {
		resp, err = c.fetch(ctx, r)
		return false, err
	})
	return resp, err
}

// retry calls try, with exponential backoff and jitter, until it succeeds, fails permanently, or
// has failed too often in a row without making progress. The first retry is announced on standard
// error.
func (c *client) retry(ctx context.Context, try func() (progressed bool, err error)) error {
	for wait := minBackoff; ; wait *= 2 {
		progressed, err := try()
		f, failed := errors.AsType[*failure](err)
		if !failed || !f.transient || ctx.Err() != nil {
			return err
		}
		if progressed {
			wait = minBackoff
		}
		if wait > maxBackoff {
			return err
		}
		c.announce.Do(func() { fmt.Fprintf(os.Stderr, "ringkv: trying again for a minute: %v\n", err) })
		select {
		case <-time.After(wait/2 + rand.N(wait)):
		case <-ctx.Done():
			return err
		}
	}
}
