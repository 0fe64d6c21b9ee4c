package consulproxy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/poll"
)

// maxSending bounds the requests of Send that don't block and wait for Consul's response. Further ones
// queue. The connections have no such bound: clients that read slowly, or whose responses a move holds
// back, would keep them from all others, and from the mover.
const maxSending = 32

// sendTimeout bounds the wait for a response to such a request. Consul retries for seven seconds
// while it has no leader, and takes seconds for a list of a million keys.
const sendTimeout = time.Minute

const cancelled = "the request was cancelled, or this gateway is stopping: try again"

// Send sends a request to the agent, for the keys of -from-consul. r has only a path and a query in its
// URL. Unlike ServeHTTP, Send adds no token and refuses no client: the caller has done both. A blocking
// query may return early, if the agent has no connection for it. Errors are *httpapi.Problem.
func (p *Proxy) Send(r *http.Request) (*http.Response, error) {
	if query := r.URL.Query(); query.Has("index") {
		if ctx, end := p.waits.begin(r.Context()); ctx != nil {
			resp, err := p.roundTrip(p.blocking, r.WithContext(ctx))
			if end(); err == nil || r.Context().Err() != nil || ctx.Err() == nil && err != p.noConnection {
				return resp, err
			}
		}
		p.connections.Reached()
		poll.Pause(r.Context(), pollInterval)
		query.Del("index")
		r = r.Clone(r.Context())
		r.URL.RawQuery = query.Encode()
	}
	select {
	case p.sending <- struct{}{}:
		defer func() { <-p.sending }()
	case <-r.Context().Done():
		return nil, httpapi.NotReady.WithDetail(cancelled)
	}
	for try := 1; ; try++ {
		resp, err := p.roundTrip(p.short, r)
		if err != p.noConnection || try == connectionTries {
			return resp, err
		}
		poll.Pause(r.Context(), shedTime)
		if r = r.Clone(r.Context()); r.GetBody != nil {
			if r.Body, err = r.GetBody(); err != nil {
				return nil, p.noConnection
			}
		}
	}
}

func (p *Proxy) roundTrip(transport *http.Transport, r *http.Request) (*http.Response, error) {
	out := httputil.ProxyRequest{In: r, Out: r.Clone(r.Context())}
	out.SetURL(p.url)
	resp, err := transport.RoundTrip(out.Out)
	problem := &httpapi.Problem{Outcome: httpapi.NotReady}
	switch {
	case err == nil:
		return p.checkLimits(resp)
	case r.Context().Err() != nil:
		problem.Detail = cancelled
	case strings.Contains(err.Error(), "readLoopPeekFailLocked"):
		// The agent refuses a connection as soon as it is open. net/http has no error value for a response that
		// comes before the request is written.
		return nil, p.refused()
	default:
		problem.Detail = fmt.Sprintf("this key is in Consul, and the agent at %s doesn't answer: %v. Start "+
			"it, or set CONSUL_HTTP_ADDR for the gateway", p.agent, err)
	}
	failed, isNetwork := errors.AsType[*net.OpError](err)
	problem.Unknown = r.Method != http.MethodGet && (!isNetwork || failed.Op != "dial")
	return nil, problem
}

// checkLimits returns the response, or an error if the agent has refused the request because of one of its limits.
// Such a request has had no effect.
func (p *Proxy) checkLimits(resp *http.Response) (*http.Response, error) {
	if resp.StatusCode != http.StatusTooManyRequests && resp.StatusCode != http.StatusServiceUnavailable {
		return resp, nil
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4096)) // a part of it will do
	switch {
	case bytes.Contains(text, []byte("rate limit exceeded")):
		return nil, httpapi.Overloaded.WithDetail("Consul refuses more requests a second: raise " +
			"limits.request_limits of its servers, or limits.rpc_rate of the agent at " + p.agent)
	case resp.StatusCode == http.StatusTooManyRequests:
		return nil, p.refused()
	}
	passed := *resp
	passed.Body = io.NopCloser(bytes.NewReader(text))
	return &passed, nil
}

// refused makes room after the agent has refused a connection, and returns the error for that.
func (p *Proxy) refused() error {
	p.connections.Reached()
	p.waits.shrink()
	p.blocking.CloseIdleConnections()
	return p.noConnection
}

// sendTransports returns the transports of Send. They keep idle connections, since a gateway that
// opened one for each request would run out of ports.
func sendTransports(base *http.Transport) (short, blocking *http.Transport) {
	short, blocking = base.Clone(), base.Clone()
	short.ResponseHeaderTimeout = sendTimeout
	for _, t := range []*http.Transport{short, blocking} {
		t.MaxConnsPerHost, t.MaxIdleConnsPerHost, t.IdleConnTimeout = 0, maxSending, 10*time.Second
	}
	return short, blocking
}
