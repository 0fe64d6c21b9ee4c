package consulproxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/reqtrace"
)

// maxSending bounds the requests of Send that don't block and wait for Consul's response. Further ones
// queue. The connections have no such bound: clients that read slowly, or whose responses a move holds
// back, would keep them from all others, and from the mover.
const maxSending = 32

// sendTimeout bounds the wait for a response to such a request. Consul retries for seven seconds
// while it has no leader, and takes seconds for a list of a million keys.
const sendTimeout = time.Minute

var errSendTimeout = fmt.Errorf("no response within %v", sendTimeout)

const cancelled = "the request was cancelled, or this gateway is stopping: try again"

// Send sends a request to the agent, for the keys of -from-consul. r has only a path and a query in its
// URL. Unlike ServeHTTP, Send adds no token and refuses no client: the caller has done both. Errors are
// *httpapi.Problem.
func (p *Proxy) Send(r *http.Request) (resp *http.Response, err error) {
	out := httputil.ProxyRequest{In: r, Out: r.Clone(r.Context())}
	out.SetURL(p.url)
	if q, blocks := blockingQueryOf(r); blocks {
		resp, err = p.sendBlocking(out.Out, q, p.ownShare)
	} else {
		defer reqtrace.Waited(r.Context(), reqtrace.Consul, time.Now())
		select {
		case p.sending <- struct{}{}:
			defer func() { <-p.sending }()
		case <-r.Context().Done():
			return nil, httpapi.NotReady.WithDetail(cancelled)
		}
		resp, err = p.sendInTime(out.Out)
	}
	if err != nil {
		return nil, p.problemOf(r, err)
	}
	return p.checkRate(resp)
}

// sendInTime is sendShort with sendTimeout, which ends once the response begins.
func (p *Proxy) sendInTime(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer time.AfterFunc(sendTimeout, func() { cancel(errSendTimeout) }).Stop()
	resp, err := p.sendShort(r.WithContext(ctx))
	return finally(ctx, func() { cancel(nil) }, resp, err)
}

// problemOf says why r has got no response, and whether it may have had an effect.
func (p *Proxy) problemOf(r *http.Request, err error) *httpapi.Problem {
	if errors.Is(err, errRefused) {
		return httpapi.Overloaded.WithDetail(p.noConnection())
	}
	problem := httpapi.NotReady.WithDetail(cancelled)
	if r.Context().Err() == nil {
		problem.Detail = fmt.Sprintf("this request needs Consul, and the agent at %s doesn't answer: %v. Start "+
			"it, or set CONSUL_HTTP_ADDR for the gateway", p.agent, err)
	}
	failed, isNetwork := errors.AsType[*net.OpError](err)
	problem.Unknown = r.Method != http.MethodGet && (!isNetwork || failed.Op != "dial")
	return problem
}

// checkRate returns the response, or an error if Consul has refused the request because of its limits on rates.
// Such a request has had no effect.
func (p *Proxy) checkRate(resp *http.Response) (*http.Response, error) {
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
		return nil, httpapi.Overloaded.WithDetail(fmt.Sprintf("the Consul agent at %s responds 429: %.200q",
			p.agent, bytes.TrimSpace(text)))
	}
	passed := *resp
	passed.Body = io.NopCloser(bytes.NewReader(text))
	return &passed, nil
}
