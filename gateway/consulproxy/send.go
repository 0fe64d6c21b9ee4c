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

// maxSendConns bounds the connections of Send for requests that don't block. Further requests queue.
const maxSendConns = 32

// sendTimeout bounds the wait for a response to such a request. Consul retries for seven seconds
// while it has no leader, and takes seconds for a list of a million keys.
const sendTimeout = time.Minute

// Send sends a request to the agent, for the keys of -from-consul. r has only a path and a query in its
// URL. Unlike ServeHTTP, Send adds no token and refuses no client: the caller has done both. Blocking
// queries have no limit but the agent's. Errors are *httpapi.Problem.
func (p *Proxy) Send(r *http.Request) (*http.Response, error) {
	out := httputil.ProxyRequest{In: r, Out: r.Clone(r.Context())}
	out.SetURL(p.url)
	transport := p.short
	if r.URL.Query().Has("index") {
		transport = p.blocking
	}
	resp, err := transport.RoundTrip(out.Out)
	problem := &httpapi.Problem{Outcome: httpapi.NotReady}
	switch {
	case err == nil && resp.StatusCode != http.StatusTooManyRequests:
		return resp, nil
	case err == nil:
		defer resp.Body.Close()
		problem.Outcome, problem.Detail = httpapi.Overloaded, fmt.Sprintf("the Consul agent at %s refuses "+
			"more connections or requests from this gateway. Each waiting client takes one: raise "+
			"limits.http_max_conns_per_client of that agent", p.agent)
		return nil, problem
	case r.Context().Err() != nil:
		problem.Detail = "the request was cancelled, or this gateway is stopping: try again"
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
	short.MaxConnsPerHost, short.ResponseHeaderTimeout = maxSendConns, sendTimeout
	for _, t := range []*http.Transport{short, blocking} {
		t.MaxIdleConnsPerHost, t.IdleConnTimeout = maxSendConns, 10*time.Second
	}
	return short, blocking
}
