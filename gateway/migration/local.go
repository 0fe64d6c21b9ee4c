package migration

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"net/url"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
)

// listLocally has ringkv's own handler of /v1/kv/ serve r with another query, and returns the response as a stream. So a
// list that is merged from both stores keeps that handler's authorization and its cache, and has a snapshot of
// ringkv's keys.
func listLocally(ctx context.Context, local httpapi.Handler, r *http.Request, query url.Values) (
	*consulapi.Listing, error,
) {
	sub := r.Clone(ctx)
	sub.URL.RawQuery = query.Encode()
	p := &pipe{header: http.Header{}}
	p.next, p.stop = iter.Pull(func(yield func([]byte) bool) {
		p.yield = yield
		p.err = local(p, sub)
	})
	var more bool
	if p.unread, more = p.next(); !more && p.err != nil && !errors.Is(p.err, httpapi.NotFound) {
		return nil, p.err
	}
	return consulapi.NewListing(cmp.Or(p.status, http.StatusOK), p.header, p), nil
}

// A pipe is an http.ResponseWriter whose body can be read. The handler runs as a coroutine of the reader.
type pipe struct {
	header  http.Header
	status  int
	written bool
	yield   func([]byte) bool
	closed  bool
	err     error // what the handler returned

	next   func() ([]byte, bool)
	stop   func()
	unread []byte
}

func (p *pipe) Header() http.Header    { return p.header }
func (p *pipe) WriteHeader(status int) { p.status = status }

// Written tells httpapi.Begun whether the response has begun.
func (p *pipe) Written() bool { return p.written }

func (p *pipe) Write(b []byte) (int, error) {
	p.written = true
	p.closed = p.closed || !p.yield(b)
	if p.closed {
		return 0, errDiscarded
	}
	return len(b), nil
}

func (p *pipe) Read(b []byte) (int, error) {
	for len(p.unread) == 0 {
		var more bool
		if p.unread, more = p.next(); !more && p.err != nil {
			return 0, consulapi.HandlerError{Cause: p.err}
		} else if !more {
			return 0, io.EOF
		}
	}
	n := copy(b, p.unread)
	p.unread = p.unread[n:]
	return n, nil
}

// Close makes the handler's next write fail, and waits until the handler has returned.
func (p *pipe) Close() error {
	p.stop()
	return nil
}
