package consulproxy

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"time"

	"ringkv/gateway/httpapi"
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
// URL. Unlike ServeHTTP, Send adds no token and refuses no client: the caller has done both. Blocking
// queries have no limit but the agent's. Errors are *httpapi.Problem.
func (p *Proxy) Send(r *http.Request) (*http.Response, error) {
	out := httputil.ProxyRequest{In: r, Out: r.Clone(r.Context())}
	out.SetURL(p.url)
	transport := p.blocking
	if !r.URL.Query().Has("index") {
		select {
		case p.sending <- struct{}{}:
			defer func() { <-p.sending }()
		case <-r.Context().Done():
			return nil, httpapi.NotReady.WithDetail(cancelled)
		}
		transport = p.short
	}
	resp, err := transport.RoundTrip(out.Out)
	problem := &httpapi.Problem{Outcome: httpapi.NotReady}
	switch {
	case err == nil && resp.StatusCode != http.StatusTooManyRequests:
		return resp, nil
	case err == nil:
		defer resp.Body.Close()
		problem.Outcome, problem.Detail = httpapi.Overloaded, fmt.Sprintf("the Consul agent at %s refuses "+
			"more connections or requests from this gateway. Each key or folder that clients wait for takes one: raise "+
			"limits.http_max_conns_per_client of that agent", p.agent)
		return nil, problem
	case r.Context().Err() != nil:
		problem.Detail = cancelled
	default:
		problem.Detail = fmt.Sprintf("this key is in Consul, and the agent at %s doesn't answer: %v. Start "+
			"it, or set CONSUL_HTTP_ADDR for the gateway", p.agent, err)
	}
	failed, isNetwork := errors.AsType[*net.OpError](err)
	problem.Unknown = r.Method != http.MethodGet && (!isNetwork || failed.Op != "dial")
	return nil, problem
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
