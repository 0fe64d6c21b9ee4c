package consulproxy

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/clients"
	"ringkv/hashring/base/poll"
)

// This file serves blocking queries. One that gets a connection waits at the agent. The others wait here, and
// poll until something has changed or a connection is free. Their clients only hear of a change a little later.

const (
	// pollInterval is the pause before each read of a blocking query without a connection.
	pollInterval = time.Second
	// maxPolls bounds these reads for each share, and with that their load on Consul.
	maxPolls = 4
)

// errNoRoom says that a blocking query has got no connection, or has lost it.
var errNoRoom = errors.New("no connection is left for a blocking query")

// A share is what the blocking queries of one kind of client may take.
type share struct {
	waits *limits.Queue // bounds their connections; nil if only the agent does
	polls *limits.Queue
}

// A blockingQuery is what a request waits for.
type blockingQuery struct {
	index uint64 // 0 for none
	hash  string // what some routes of the agent have in place of an index
	wait  time.Duration
}

// blockingQueryOf reports whether Consul may hold a request. It refuses invalid parameters at once.
func blockingQueryOf(r *http.Request) (q blockingQuery, blocks bool) {
	if r.Method != http.MethodGet {
		return q, false
	}
	query := r.URL.Query()
	index, badIndex := strconv.ParseUint(cmp.Or(query.Get("index"), "0"), 10, 64)
	wait, badWait := consulapi.Wait(query)
	q = blockingQuery{index, query.Get("hash"), wait}
	return q, badIndex == nil && badWait == nil && (q.index != 0 || q.hash != "")
}

// isUnchanged reports whether a response has what the client has already.
func (q blockingQuery) isUnchanged(resp *http.Response) bool {
	if hash := resp.Header.Get("X-Consul-ContentHash"); hash != "" {
		return hash == q.hash
	}
	return resp.Header.Get("X-Consul-Index") == strconv.FormatUint(q.index, 10)
}

// sendBlocking sends a blocking query.
func (p *Proxy) sendBlocking(r *http.Request, q blockingQuery, of share) (*http.Response, error) {
	ctx, end := r.Context(), time.Now().Add(q.wait)
	r = r.WithContext(ctx)
	r.Body, r.GetBody, r.ContentLength, r.TransferEncoding = nil, nil, 0, nil // Consul ignores the body of a GET
	for waiting := r; ; {
		if resp, err := p.waitAtAgent(waiting, of); !errors.Is(err, errNoRoom) {
			return resp, err
		}
		pause := time.Until(end)
		if pause >= 2*pollInterval {
			pause = pollInterval
		}
		poll.Pause(ctx, pause)
		resp, err := p.pollOnce(r, of)
		if err != nil || !q.isUnchanged(resp) || !time.Now().Before(end) {
			return resp, err
		}
		discard(resp)
		// An agent whose time is up before it has filled its view of a service responds with no instances.
		left := max(time.Until(end), pollInterval)
		waiting = withQuery(r, func(query url.Values) { query.Set("wait", left.String()) })
	}
}

// waitAtAgent sends a blocking query as it is, or returns errNoRoom.
func (p *Proxy) waitAtAgent(r *http.Request, of share) (*http.Response, error) {
	if of.waits != nil {
		release, err := of.waits.Hold(r.Context())
		if err != nil {
			return nil, errNoRoom
		}
		defer release()
	}
	p.connections.learnLimit(r.Context(), p.own)
	ctx, cancel := context.WithCancel(r.Context())
	w := &wait{shed: cancel, client: clients.Of(ctx)}
	if !p.connections.beginWait(w) {
		cancel()
		return nil, errNoRoom
	}
	resp, err := p.transport.RoundTrip(r.WithContext(ctx))
	refused := errors.Is(err, errRefused)
	if refused {
		p.connections.refused()
	}
	if kept := p.connections.endWait(w); refused || !kept {
		if err == nil { // shedding may have cut its body off
			discard(resp)
		}
		err = errNoRoom
	}
	return finally(ctx, cancel, resp, err)
}

// pollOnce sends a blocking query as a plain read.
func (p *Proxy) pollOnce(r *http.Request, of share) (*http.Response, error) {
	if of.polls.Continue(r.Context(), 1) != nil {
		return nil, r.Context().Err()
	}
	resp, err := p.sendShort(withQuery(r, func(query url.Values) {
		query.Del("index")
		query.Del("hash")
		query.Del("wait")
	}))
	return finally(r.Context(), func() { of.polls.Release(1) }, resp, err)
}

// withQuery returns a copy of r whose query edit has changed.
func withQuery(r *http.Request, edit func(url.Values)) *http.Request {
	query := r.URL.Query()
	edit(query)
	r = r.Clone(r.Context())
	r.URL.RawQuery = query.Encode()
	return r
}
