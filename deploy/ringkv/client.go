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

	"ringkv/gateway/record"
)

const (
	patience  = 2 * time.Minute  // for a sign of life from a gateway that has a request
	firstWait = time.Second      // before a request is repeated; then twice as long each time
	lastWait  = 16 * time.Second // before it is repeated for the last time
)

// A client asks one gateway.
type client struct {
	url     url.URL
	origin  string // where the URL came from, for messages; empty if the user gave it
	token   string
	http    http.Client
	reached atomic.Bool // it has answered before
	waits   sync.Once   // says that it does
}

// A failure is why a gateway didn't do what it was asked for.
type failure struct {
	answer
	passing bool           // it may pass by itself
	present record.Version // of the value that a condition has met; zero if there is none
}

func (f *failure) Error() string { return f.Detail }

// An answer is what a gateway says in JSON.
type answer struct {
	Error, Detail string // of an error
	Retryable     bool
	Since         time.Time // from when on the past is known, if that isn't enough

	Stored, Kept, Expired int // of /import
	Line                  int // that has the error
}

// A request is what a gateway is asked for.
type request struct {
	method string // empty for GET
	path   string // not encoded; a key in it may have any form, such as a//b
	query  url.Values
	header http.Header
	body   []byte
}

// ask sends a request. If it isn't done, the error is a *failure. While the answer is read, it may
// pause, but not go silent.
func (c *client) ask(ctx context.Context, r request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	resp, err := c.send(ctx, r)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = &alert{resp.Body, ctx, cancel}
	return resp, nil
}

// do sends a request, and returns any answer.
func (c *client) do(ctx context.Context, r request) (*http.Response, error) {
	to := c.url
	to.Path, to.RawPath = strings.TrimSuffix(to.Path, "/")+r.path, ""
	to.RawQuery = r.query.Encode()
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

func (c *client) send(ctx context.Context, r request) (*http.Response, error) {
	resp, err := c.do(ctx, r)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	} else if err != nil {
		return nil, c.unreachable(err)
	}
	c.reached.Store(true)
	version, isValue := strings.CutSuffix(strings.Trim(resp.Header.Get("ETag"), `"`), "-raw")
	isText := strings.HasPrefix(resp.Header.Get("Content-Type"), "text/")
	if resp.StatusCode == http.StatusOK && (isValue || !isText) { // a proxy may answer with a page
		return resp, nil
	}
	defer resp.Body.Close()
	f := new(failure)
	f.present, _ = record.ParseVersion(version)              // mostly, there is none
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // half of an error is none
	if json.Unmarshal(text, &f.answer) != nil || f.answer.Error == "" || f.answer.Error == "not_found" {
		f.Detail = fmt.Sprintf("%s answers %q to %s: is this a gateway of ringkv, and no older than "+
			"this program?", c.url.Host+c.origin, resp.Status, shown(r.path))
	}
	f.passing = f.Retryable
	return nil, f
}

// An alert is a body that ends with an error when the gateway goes silent. Only the time within
// Read counts.
type alert struct {
	io.ReadCloser
	ctx    context.Context // of the request
	cancel context.CancelCauseFunc
}

func (a *alert) Read(b []byte) (int, error) {
	silence := time.AfterFunc(patience, func() { a.cancel(errors.New("the gateway went silent")) })
	defer silence.Stop()
	n, err := a.ReadCloser.Read(b)
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(a.ctx), err)
	}
	return n, err
}

func (a *alert) Close() error {
	defer a.cancel(nil)
	return a.ReadCloser.Close()
}

func decode(text []byte, into any) error {
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("the gateway's answer can't be read: %w", err)
	}
	return nil
}

func brokenOff(err error) error {
	return &failure{answer: answer{Detail: "the answer breaks off: " + err.Error()}, passing: true}
}

// get decodes an answer, and returns its text.
func (c *client) get(ctx context.Context, r request, into any) ([]byte, error) {
	resp, err := c.ask(ctx, r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20)) // a row of a node takes 400 bytes
	if err != nil {
		return nil, brokenOff(err)
	}
	return text, decode(text, into)
}

// longest is how many bytes a line may have: twice those of the largest value of any gateway.
const longest = 2*64<<20 + 64<<10

// eachLine calls do with each line of a list, which is whole if there is no error.
func eachLine(list io.Reader, do func(line []byte) error) error {
	limited := &io.LimitedReader{R: list}
	for in := bufio.NewReaderSize(limited, 256<<10); ; {
		limited.N = longest
		line, err := in.ReadBytes('\n')
		if err == io.EOF && len(line) == 0 {
			return nil
		} else if err != nil {
			return brokenOff(err)
		}
		if err := do(line); err != nil {
			return err
		}
	}
}

// insist is ask, until it is done, or has failed for good.
func (c *client) insist(ctx context.Context, r request) (resp *http.Response, err error) {
	err = c.persist(ctx, func() (bool, error) {
		resp, err = c.ask(ctx, r)
		return false, err
	})
	return resp, err
}

// persist calls try until it is done, has failed for good, or has failed too often without getting
// any further. It tells people why they wait.
func (c *client) persist(ctx context.Context, try func() (further bool, err error)) error {
	for wait := firstWait; ; wait *= 2 {
		further, err := try()
		f, failed := errors.AsType[*failure](err)
		if !failed || !f.passing || ctx.Err() != nil {
			return err
		}
		if further {
			wait = firstWait
		}
		if wait > lastWait {
			return err
		}
		c.waits.Do(func() { fmt.Fprintf(os.Stderr, "ringkv: trying again for a minute: %v\n", err) })
		select {
		case <-time.After(wait/2 + rand.N(wait)):
		case <-ctx.Done():
			return err
		}
	}
}
