// Package consulproxy is a reverse proxy to the gateway's Consul agent, so that a Consul client
// needs only one address: the gateway serves the keys, and forwards everything else.
//
//	/v1/kv/app/a               ringkv, see consulkv
//	/v1/health/…, /ui/, …      Consul
//
// An agent's API can register services and run checks, so the proxy serves only local requests (see
// httpapi.FromLoopback), except for the sessions and the few reads that remote clients of the KV store need
// (see remote.go). It forwards the client's ACL token, never the gateway's.
//
// Start reading at Proxy.ServeHTTP. routes.go decides which paths are forwarded, connections.go divides the agent's
// connections between short requests and blocking queries, and bind.go chooses the node of a remote client's session.
package consulproxy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/reqtrace"
)

const (
	// maxRequests bounds the short requests of local clients that wait for Consul's response. Further ones queue.
	maxRequests = 128
	// stallTime is how long a request waits for its turn, or for a connection: as long as Consul holds one during an
	// election. Many of Consul's clients give up at the first error.
	stallTime = 7 * time.Second
	// maxBuffered is the size up to which a local request's body is kept, so that it can be sent again.
	maxBuffered = 64 << 10
)

// A Proxy forwards the requests that it gets to the Consul agent. Mount chooses which those are.
type Proxy struct {
	agent   string // the agent's address, for error messages
	url     *url.URL
	maxBody int64
	reverse httputil.ReverseProxy // each request gets a copy, with a Transport

	transport   http.RoundTripper
	connections *connections

	local, lists, calls *limits.Queue // of short requests: see maxRequests, maxRemoteQueries and maxSessionCalls
	sending             chan struct{} // semaphore of the short requests of Send
	// The blocking queries of remote clients have remoteShare. Those of local clients and of Send have ownShare.
	ownShare, remoteShare share

	own         *consul.Client // see LookUpWith; may be nil
	nodes       nodesByAddress
	sessionNode nodeRegistration

	freeKeys func(ctx context.Context, session string) // see FreeKeysWith; may be nil
}

// New returns a proxy to an agent. Bodies of requests may have up to maxBody bytes.
func New(config *consul.Config, maxBody int64, log *slog.Logger) (*Proxy, error) {
	address := config.Address
	// NewClient is called for its effect on config: it parses the address, and sets up TLS or the
	// unix socket.
	if _, err := consul.NewClient(config); err != nil {
		return nil, fmt.Errorf("set up the proxy to Consul from CONSUL_ variables: %w", err)
	}
	agent := &url.URL{Scheme: config.Scheme, Host: config.Address, Path: config.PathPrefix}
	if strings.HasPrefix(config.Address, "/") { // a unix socket, for which any host name will do
		agent.Host = "localhost"
	}
	p := &Proxy{agent: address, url: agent, maxBody: maxBody, connections: newConnections(),
		sending: make(chan struct{}, maxSending)}
	if base := config.HttpClient.Transport.(*http.Transport); agent.Scheme == "https" {
		secure := newHTTPSTransport(base)
		p.transport, p.connections.isMultiplexed = secure, secure.isMultiplexed
	} else {
		p.transport = newTransport(base)
	}
	p.DeclareLimits(nil)
	p.reverse = httputil.ReverseProxy{
		Rewrite:        func(r *httputil.ProxyRequest) { rewrite(r, agent) },
		ModifyResponse: trimForRemote,
		ErrorHandler:   p.handleError,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	return p, nil
}

// LookUpWith gives the proxy a client with the gateway's own token. With it, the proxy reads the agent's limit on
// connections, and finds or registers the nodes of remote clients' sessions. Call it before the proxy serves.
func (p *Proxy) LookUpWith(own *consul.Client) { p.own = own }

// DeclareLimits adds the proxy's limits to set. Call it before the proxy serves.
func (p *Proxy) DeclareLimits(set *limits.Set) {
	const refusal = "too many requests to Consul are under way here: try again, or ask a Consul agent"
	p.local = set.Declare("consul_requests", maxRequests, "short requests passed on to Consul",
		"check Consul's latency, or have clients ask a Consul agent for everything but keys").
		Queue(maxRequests, stallTime, refusal)
	p.connections.limit = set.Declare("consul_connections", defaultConnections,
		"connections to the Consul agent, or what that agent allows",
		"raise limits.http_max_conns_per_client of that agent: until then, some clients that wait for changes poll")
	queries := set.Declare("session_queries", maxRemoteQueries,
		"lists of sessions or services, or blocking queries on them, from remote clients",
		"have clients ask a Consul agent for them, or add a gateway")
	p.lists = queries.Queue(maxRemoteQueries, stallTime, refusal)
	p.calls = set.Declare("session_calls", maxSessionCalls, "other requests about sessions from remote clients",
		"check Consul's latency, or add a gateway").Queue(maxSessionCalls, stallTime, refusal)
	p.ownShare = share{polls: p.connections.limit.Queue(maxPolls, 0, refusal)}
	p.remoteShare = share{waits: queries.Queue(maxRemoteQueries, 0, refusal), polls: queries.Queue(maxPolls, 0, refusal)}
}

// rewrite directs a request to the agent. An agent that gets no ACL token uses its own default
// token, which may allow more than the client has. So the client's token is sent, or "anonymous".
// Consul prefers a token in the query, which is forwarded unchanged.
func rewrite(r *httputil.ProxyRequest, agent *url.URL) {
	r.SetURL(agent)
	r.Out.URL.RawQuery = r.In.URL.RawQuery // even if invalid: Consul reports that
	r.Out.Header.Set("X-Consul-Token", cmp.Or(httpapi.HeaderToken(r.Out.Header), "anonymous"))
	r.Out.Header.Del("Expect") // the gateway itself sends 100 Continue
	if isAdmittedRemote(r.In) && r.In.URL.Path == selfPath {
		r.Out.Header.Del("Accept-Encoding") // trimSelf has to read the response
	}
}

// lastingPaths are the agent's streams.
var lastingPaths = []string{"/v1/agent/monitor", "/v1/agent/metrics/stream"}

// ServeHTTP forwards a local request, or a remote one that Mount has admitted, and
// streams the response.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if httpapi.CleanPath(r.URL.Path) == "/v1/snapshot" { // a snapshot would be mistaken for a backup
		refuse(w, r, http.StatusNotImplemented, "a snapshot of Consul has none of ringkv's keys: "+
			"save those with ringkv backup, and restore them with ringkv restore. For a "+
			"snapshot of Consul itself, set CONSUL_HTTP_ADDR to its agent: here that is "+p.agent)
		return
	}
	maxBody := p.maxBody
	if isAdmittedRemote(r) {
		maxBody = min(maxBody, maxRemoteBody)
	} else if !httpapi.FromLoopback(r) {
		refuse(w, r, http.StatusForbidden, "except for sessions and a few reads at a client's start, only programs on "+
			"the gateway's own machine may use Consul through it, and not through a proxy: ask a Consul agent instead")
		return
	}
	if err := bufferBody(w, r, maxBody); errors.As(err, new(*http.MaxBytesError)) {
		p.handleError(w, r, err)
		return
	} else if err != nil {
		refuse(w, r, http.StatusBadRequest, "the request's body can't be read: "+err.Error())
		return
	}
	reverse := p.reverse
	q, blocks := blockingQueryOf(r)
	if !blocks {
		if slices.Contains(lastingPaths, r.URL.Path) {
			reqtrace.MarkLasting(r.Context())
		}
		reverse.Transport = roundTrip(func(out *http.Request) (*http.Response, error) {
			resp, err := p.forwardShort(r, out)
			if err != nil {
				return nil, err
			}
			return p.finishDestroy(r, resp)
		})
		reverse.ServeHTTP(w, r)
		return
	}
	of := p.ownShare
	if isAdmittedRemote(r) {
		of = p.remoteShare
	}
	reverse.Transport = roundTrip(func(out *http.Request) (*http.Response, error) { return p.sendBlocking(out, q, of) })
	if !httpapi.Wait(r, func(ctx context.Context) { reverse.ServeHTTP(w, r.WithContext(ctx)) }) {
		refuse(w, r, http.StatusInternalServerError,
			"too many clients wait for changes here: try again, or ask a Consul agent")
	}
}

type roundTrip func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// bufferBody limits the body of r, and reads it into memory unless it is large. Then a slow sender holds no
// permit, and the request can be sent again.
func bufferBody(w http.ResponseWriter, r *http.Request, maxBody int64) error {
	if r.Body == nil || r.ContentLength == 0 {
		return nil
	}
	rest := reqtrace.FromClient(r.Context(), http.MaxBytesReader(w, r.Body, maxBody))
	start, err := io.ReadAll(io.LimitReader(rest, maxBuffered))
	if len(start) == maxBuffered {
		r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(start), rest))
	} else if err == nil {
		setBody(r, start)
	}
	return err
}

// forwardShort sends out, which stands for the client's request in, once it has a permit.
func (p *Proxy) forwardShort(in, out *http.Request) (*http.Response, error) {
	if isAdmittedRemote(in) && !isSessionCall(in) { // a remote client that reads slowly must not get more connections
		release, err := p.lists.Hold(in.Context())
		if err != nil {
			return nil, err
		}
		resp, err := p.sendShort(out)
		return finally(out.Context(), release, resp, err)
	}
	queue, err := p.admit(in)
	if err != nil {
		return nil, err
	}
	defer queue.Release(1) // before the body is read: that of /v1/agent/monitor never ends
	if isAdmittedRemote(in) && in.Method == http.MethodPut && in.URL.Path == createPath {
		return p.createSession(in, out)
	}
	return p.sendShort(out)
}

// admit takes a permit for a local request or a session call, and returns the queue that it is of.
func (p *Proxy) admit(r *http.Request) (*limits.Queue, error) {
	queue, remote := p.local, isAdmittedRemote(r)
	if !remote && queue.TryAcquire(1) {
		return queue, nil
	}
	if isSessionCall(r) { // also of a local client: a late renewal costs a lock
		queue = p.calls
	}
	return queue, queue.Acquire(r.Context(), 1)
}

// isSessionCall reports whether a request is one of those that locks need, and no list of sessions.
func isSessionCall(r *http.Request) bool { return isForLocks(r) && !isSessionList(r) }

// handleError responds when Consul didn't. It uses status 500, the only one on which Consul's
// clients retry.
func (p *Proxy) handleError(w http.ResponseWriter, r *http.Request, err error) {
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		refuse(w, r, http.StatusRequestEntityTooLarge, fmt.Sprintf(
			"the body is too large: %d bytes at most, or ask a Consul agent", tooLarge.Limit))
	case errors.As(err, new(*limits.Exceeded)):
		refuse(w, r, http.StatusInternalServerError, err.Error())
	case errors.Is(err, errRefused):
		refuse(w, r, http.StatusInternalServerError, p.noConnection())
	case errors.Is(err, context.Canceled): // shutdown, or the client is gone and won't read this
		refuse(w, r, http.StatusInternalServerError, "this gateway is stopping: try again")
	default:
		refuse(w, r, http.StatusInternalServerError, fmt.Sprintf("the Consul agent at %s doesn't "+
			"answer: %v. Start it, or set CONSUL_HTTP_ADDR for the gateway", p.agent, err))
	}
}

// noConnection returns what a client is told of errRefused.
func (p *Proxy) noConnection() string {
	return "the Consul agent at " + p.agent + " refuses more connections from this machine: raise " +
		"limits.http_max_conns_per_client of that agent"
}

// refuse sends an error in plain text, as Consul does.
func refuse(w http.ResponseWriter, r *http.Request, status int, text string) {
	httpapi.FailText(w, r, status, text+"\n")
}
