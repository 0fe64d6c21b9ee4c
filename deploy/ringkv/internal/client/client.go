// Package client adapts ringkv/gateway/client to the ringkv command. It chooses a gateway, adds Consul's API and the
// retries of long transfers, and turns each failure into a sentence that says what to do next.
//
// Start reading at Connect, then Client.Fetch.
package client

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/deploy/ringkv/internal/input"
	"ringkv/deploy/ringkv/internal/output"
	library "ringkv/gateway/client"
	"ringkv/hashring/base/poll"
)

const (
	// Concurrency is the number of requests at a time for which connections are kept.
	Concurrency = 64
	// IdleTimeout limits the wait for the header of a response, and for each read of its body.
	IdleTimeout = 2 * time.Minute
	// The limit of the pause before a retry doubles from minBackoff to maxBackoff. A pause lasts at least a third of it.
	minBackoff = 1500 * time.Millisecond
	maxBackoff = 24 * time.Second
	// maxRetries is how often in a row a request is retried without progress.
	maxRetries = 5
)

// A Client sends HTTP requests to the gateways of one cluster.
type Client struct {
	Console *output.Console // gets the warnings of gateways, and the notices of retries

	library  *library.Client // chooses the gateway. Requests go through its clones
	urls     []url.URL       // without /as/MACHINE
	address  string          // the list that requests go to: see ReadAsMachine
	origin   string          // where the URL came from, for messages; empty if the user gave it
	names    settingNames
	token    string
	refusal  *Failure // if set, the address is no gateway, and all requests fail with this
	HTTP     http.Client
	reached  atomic.Bool // the gateway has responded before, so its address is right
	announce sync.Once   // prints the notice about retries

	// readToken returns the token that the environment has now, for ReloadToken.
	readToken func() (string, error)

	leftOut   atomic.Pointer[string]   // see LeftOut
	logStart  atomic.Pointer[logStart] // see LogStart
	lastDate  atomic.Pointer[string]   // the header Date of the last response
	warnings  warnings
	release   releaseCheck
	hasNoPins atomic.Bool // see rejectPins

	tornReads atomic.Int64 // see TornReads

	run atomic.Uint32 // the record.Run of BeginRun
	// Reason is why the command makes its changes. It must be set before the first request.
	Reason string

	isRestoring atomic.Bool // see JoinRestore
	foundClosed atomic.Bool // see HasFoundClosed

	fits      atomic.Bool // the last CheckRoom has found room
	hasWaited atomic.Bool // awaitRoom has said that it waits
}

// A Request is an HTTP request to a gateway, without the address and credentials.
type Request = library.Request

// Fetch sends a request once, and returns a successful response, whose body is subject to
// IdleTimeout. Unless ctx has ended, the error is a *Failure.
func (c *Client) Fetch(ctx context.Context, r Request) (*http.Response, error) {
	resp, err := c.send(ctx, r)
	if resp != nil {
		c.observe(resp)
		if err := c.rejectPins(ctx, r, resp.Header); err != nil {
			_ = resp.Body.Close() // it was only read
			return nil, err
		}
	}
	if err != nil {
		return nil, c.explain(ctx, r, err)
	}
	return resp, nil
}

// do sends a request, and returns the response whatever its status.
func (c *Client) do(ctx context.Context, r Request) (*http.Response, error) {
	resp, err := c.send(ctx, r)
	if resp == nil || isRedirect(resp) {
		return nil, c.explain(ctx, r, err)
	}
	return resp, nil
}

// ErrUnreadable is the error of Decode.
var ErrUnreadable = errors.New("the gateway's response can't be read")

// Decode decodes JSON that a gateway has sent.
func Decode(text []byte, into any) error {
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return nil
}

// Decoding returns a reader of lines that decodes each for do.
func Decoding[T any](do func(T) error) func(line []byte) error {
	return func(line []byte) error {
		var item T
		if err := Decode(line, &item); err != nil {
			return err
		}
		return do(item)
	}
}

// Truncated returns the error for a response body that ended early. A retry may succeed.
func Truncated(err error) error {
	return &Failure{Detail: "the response breaks off: " + err.Error(), Transient: true}
}

// FetchJSON decodes the body of a response, and also returns it as it came.
func (c *Client) FetchJSON(ctx context.Context, r Request, into any) ([]byte, error) {
	resp, err := c.Fetch(ctx, r)
	if err != nil {
		return nil, err
	}
	text, err := readJSON(resp)
	if err != nil {
		return nil, err
	}
	return text, Decode(text, into)
}

// readJSON returns the body of a response, and closes it.
func readJSON(resp *http.Response) ([]byte, error) {
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20)) // /cluster takes 400 bytes per node
	if err != nil {
		return nil, Truncated(err)
	}
	return text, nil
}

// FetchLines is Fetch and EachLine, and asks for keep-alives.
func (c *Client) FetchLines(ctx context.Context, r Request, do func(line []byte) error) error {
	resp, err := c.Fetch(ctx, withHeader(r, keepAliveHeader, "true"))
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
		case isErrorLine(resp, line):
			return decodeErrorLine(line)
		}
		if err := do(line); err != nil {
			return err
		}
	}
}

// FirstLine takes the result of a request for a list, and returns its first line, nil if it has none.
func FirstLine(resp *http.Response, err error) (first []byte, _ error) {
	if err == nil {
		err = EachLine(resp, func(line []byte) error {
			first = line
			return io.EOF
		})
	}
	if first != nil {
		return first, nil
	}
	return nil, err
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
// error. After CheckRoom, it also waits for full nodes.
func (c *Client) Retry(ctx context.Context, try func() (progressed bool, err error)) error {
	return c.awaitRoom(ctx, func() error { return c.retryTransient(ctx, try) })
}

func (c *Client) retryTransient(ctx context.Context, try func() (progressed bool, err error)) error {
	backoff := poll.Backoff{First: minBackoff, Last: maxBackoff, MinShare: 1.0 / 3, Random: rand.Float64}
	for retries := 0; ; retries++ {
		progressed, err := try()
		f := FailureOf(err)
		if !f.Transient || f.waitsForRestore || ctx.Err() != nil {
			return err
		}
		if progressed {
			retries = 0
			backoff.Reset()
		}
		if retries == maxRetries {
			return err
		}
		c.announceRetry(err)
		poll.Pause(ctx, backoff.Next())
		if ctx.Err() != nil {
			return err
		}
	}
}

func (c *Client) announceRetry(cause error) {
	c.announce.Do(func() { c.Console.Inform("trying again, up to %d times in a row: %v", maxRetries, cause) })
}
