package client

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"

	library "ringkv/gateway/client"
	"ringkv/gateway/formats/reason"
	"ringkv/gateway/formats/rebuild"
	"ringkv/hashring/protocol/record"
)

// This file connects a Client to the library that sends its requests.

// userAgent names the command in ringkv top and the access log.
const userAgent = "ringkv"

// send sends a request once. With an error, it also returns the response that has refused the request, if any.
func (c *Client) send(ctx context.Context, r Request) (*http.Response, error) {
	if c.refusal != nil {
		return nil, c.refusal
	}
	if err := c.checkRelease(ctx, r); err != nil {
		return nil, err
	}
	return c.transmit(ctx, r)
}

// transmit is send, whatever is known about the gateway.
func (c *Client) transmit(ctx context.Context, r Request) (*http.Response, error) {
	header := http.Header{"User-Agent": {userAgent}, endMarkerHeader: {"true"}}
	if run := record.Run(c.run.Load()); run != 0 {
		header.Set(record.RunHeader, run.String())
	}
	if c.Reason != "" && r.Method != "" && r.Method != http.MethodGet {
		header.Set(reason.Header, reason.Encode(c.Reason))
	}
	if c.isRestoring.Load() {
		header.Set(rebuild.RestoreHeader, "true")
	}
	maps.Copy(header, r.Header)
	r.Header = header
	resp, err := c.libraryWith(&c.HTTP).Do(ctx, r)
	if e, ok := errors.AsType[*library.Error](err); ok {
		resp = e.Response
	}
	return resp, err
}

// libraryWith returns a client of the library with the present address and token.
func (c *Client) libraryWith(sender *http.Client) *library.Client {
	l := c.library.Clone()
	l.Address = c.address
	l.Token = c.token
	l.HTTP = sender
	return l
}

// withLibrary runs a call of the library that makes its own requests, which are like r. After each failure,
// shouldRetry decides whether the call goes on, and may replace the token.
func (c *Client) withLibrary(ctx context.Context, r Request, shouldRetry func(*Failure) bool,
	call func(*library.Client) error) error {
	if c.refusal != nil {
		return c.refusal
	}
	l := c.libraryWith(&http.Client{Transport: observingTransport{c}})
	var final error // a response can be read only once
	l.ShouldRetry = func(e *library.Error) bool {
		err := c.explain(ctx, r, e)
		if f, ok := errors.AsType[*Failure](err); !ok || !shouldRetry(f) {
			final = err
		}
		l.Token = c.token
		return final == nil
	}
	if err := call(l); final == nil {
		return c.explain(ctx, r, err)
	}
	return final
}

// An observingTransport shows a Client the responses that the library consumes.
type observingTransport struct{ client *Client }

func (t observingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("User-Agent", userAgent)
	resp, err := t.client.HTTP.Transport.RoundTrip(r)
	if err == nil {
		t.client.observe(resp)
	}
	return resp, err
}

func (t observingTransport) CloseIdleConnections() { t.client.HTTP.CloseIdleConnections() }

// observe takes note of the headers of a response.
func (c *Client) observe(resp *http.Response) {
	// Otherwise it may be only a proxy: see explainResponse.
	if resp.StatusCode < http.StatusBadGateway && resp.StatusCode != http.StatusNotFound && !isRedirect(resp) {
		c.reached.Store(true)
	}
	c.lastDate.Store(new(resp.Header.Get("Date")))
	if resp.Header.Get(rebuild.ClosedHeader) != "" {
		c.foundClosed.Store(true)
	}
	c.noteLeftOut(resp)
	c.noteLogStart(resp)
	c.warnings.print(c.Console, resp)
}

func isRedirect(resp *http.Response) bool {
	return resp.StatusCode/100 == 3 && resp.Header.Get("Location") != ""
}

// explain turns an error of the library into a *Failure, or into the reason why ctx has ended. Other errors pass.
func (c *Client) explain(ctx context.Context, r Request, err error) error {
	e, ok := errors.AsType[*library.Error](err)
	network, isNetwork := errors.AsType[*url.Error](err)
	switch {
	case !ok:
		return err
	case ctx.Err() != nil && (e.Response == nil || errors.Is(err, ctx.Err())):
		return context.Cause(ctx)
	case e.Response != nil && isRedirect(e.Response):
		return &Failure{NoEffect: true,
			Detail: c.hosts() + ": " + e.Detail + " with " + c.names.address()}
	case e.Response != nil:
		return c.explainResponse(r, e)
	case isNetwork:
		return c.unreachable(network, e.Unknown)
	}
	return &Failure{Name: e.Name, Detail: e.Detail, Transient: e.Retryable, NoEffect: !e.Unknown}
}
