// Package consulproxy is a reverse proxy to the gateway's Consul agent, so that a Consul client
// needs only one address: the gateway serves the keys, and forwards everything else.
//
//	/v1/kv/app/a               ringkv, see consulkv
//	/v1/kv/locks/a             Consul, with -consul-keys locks/
//	/v1/health/…, /ui/, …      Consul
//
// An agent's API can register services and run checks, so the proxy serves only local requests (see
// httpapi.FromLoopback), except for the sessions that remote clients need for locks (see remote.go).
// It forwards the client's ACL token, never the gateway's.
//
// Start reading at Proxy.ServeHTTP. routes.go decides which paths are forwarded.
package consulproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/limits"
)

const (
	// maxRequests bounds the concurrent requests of local clients. An agent accepts 200 connections
	// from one address, and remote clients and other programs on this machine need some.
	maxRequests = 128
	// maxWait bounds the wait for a response. Consul answers a blocking query after at most 10
	// minutes, plus a sixteenth of that as jitter.
	maxWait = 11 * time.Minute
)

// A Proxy forwards the requests that it gets to the Consul agent. Mount chooses which those are.
type Proxy struct {
	agent   string // the agent's address, for error messages
	maxBody int64
	reverse httputil.ReverseProxy

	url             *url.URL
	short, blocking *http.Transport // for Send
	sending         chan struct{}   // semaphore of the requests on short
	waits           waits           // the requests on blocking
	connections     *limits.Limit   // the agent's limit on connections
	noConnection    error           // the error for a connection that the agent has refused

	local, queries, calls *limits.Queue // see maxRequests, maxRemoteQueries and maxSessionCalls
}

// New returns a proxy to an agent. Bodies of requests may have up to maxBody bytes.
func New(config *consul.Config, maxBody int64, log *slog.Logger) (*Proxy, error) {
	address := config.Address
	// NewClient is called for its effect on config: it parses the address, and sets up TLS or the
	// unix socket.
	if _, err := consul.NewClient(config); err != nil {
		return nil, fmt.Errorf("set up the proxy to Consul from CONSUL_ variables: %w", err)
	}
	transport := config.HttpClient.Transport.(*http.Transport).Clone()
	transport.DisableCompression = true // the client and Consul negotiate compression themselves
	transport.ResponseHeaderTimeout = maxWait
	agent := &url.URL{Scheme: config.Scheme, Host: config.Address, Path: config.PathPrefix}
	if strings.HasPrefix(config.Address, "/") { // a unix socket, for which any host name will do
		agent.Host = "localhost"
	}
	p := &Proxy{agent: address, url: agent, maxBody: maxBody}
	p.DeclareLimits(nil)
	p.noConnection = httpapi.Overloaded.WithDetail("the Consul agent at " + address + " refuses more connections " +
		"from this machine: raise limits.http_max_conns_per_client of that agent")
	p.short, p.blocking = sendTransports(transport)
	p.sending = make(chan struct{}, maxSending)
	p.reverse = httputil.ReverseProxy{
		Transport:      transport,
		Rewrite:        func(r *httputil.ProxyRequest) { rewrite(r, agent) },
		ModifyResponse: keepNodeName,
		ErrorHandler:   p.handleError,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	return p, nil
}

// DeclareLimits adds the proxy's limits to set. Call it before the proxy serves.
func (p *Proxy) DeclareLimits(set *limits.Set) {
	const refusal = "too many requests to Consul are under way here: try again, or ask a Consul agent"
	p.local = set.Declare("consul_requests", maxRequests, "requests passed on to Consul",
		"have clients ask a Consul agent for everything but keys").Queue(maxRequests, 0, refusal)
	p.connections = set.Declare("consul_connections", defaultConnections,
		"connections to the Consul agent, or what that agent allows",
		"raise limits.http_max_conns_per_client of that agent: until then, some clients that wait for changes poll")
	p.queries = set.Declare("session_queries", maxRemoteQueries,
		"lists of sessions and blocking queries on them from remote clients",
		"have clients ask a Consul agent for them, or add a gateway").Queue(maxRemoteQueries, 0, refusal)
	p.calls = set.Declare("session_calls", maxSessionCalls, "other requests about sessions from remote clients",
		"check Consul's latency, or add a gateway").Queue(maxSessionCalls, callWait, refusal)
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
		r.Out.Header.Del("Accept-Encoding") // keepNodeName has to read the response
	}
}

// ServeHTTP forwards a local request, or a remote one that Mount has admitted, and
// streams the response.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if httpapi.CleanPath(r.URL.Path) == "/v1/snapshot" { // a snapshot would be mistaken for a backup
		refuse(w, r, http.StatusNotImplemented, "a snapshot of Consul has none of ringkv's keys: "+
			"save those with ringkv export, and restore them with ringkv import. For a "+
			"snapshot of Consul itself, set CONSUL_HTTP_ADDR to its agent: here that is "+p.agent)
		return
	}
	if isAdmittedRemote(r) {
		if err := bufferBody(w, r); errors.As(err, new(*http.MaxBytesError)) {
			p.handleError(w, r, err)
			return
		} else if err != nil {
			refuse(w, r, http.StatusBadRequest, "the request's body can't be read: "+err.Error())
			return
		}
	} else if !httpapi.FromLoopback(r) {
		refuse(w, r, http.StatusForbidden, "except for sessions, only programs on the gateway's own "+
			"machine may use Consul through it, and not through a proxy: ask a Consul agent instead")
		return
	}
	queue, err := p.admit(r)
	if err != nil {
		refuse(w, r, http.StatusInternalServerError, err.Error())
		return
	}
	defer queue.Release(1)
	if r.Body != nil {
		r.Body = http.MaxBytesReader(w, r.Body, p.maxBody)
	}
	if !r.URL.Query().Has("index") {
		p.reverse.ServeHTTP(w, r)
		return
	}
	if !httpapi.Wait(r, func(ctx context.Context) {
		p.reverse.ServeHTTP(w, r.WithContext(ctx))
	}) {
		refuse(w, r, http.StatusInternalServerError,
			"too many clients wait for changes here: try again, or ask a Consul agent")
	}
}

// admit takes a permit for r, and returns the queue that it is of.
func (p *Proxy) admit(r *http.Request) (*limits.Queue, error) {
	queue, remote := p.local, isAdmittedRemote(r)
	if !remote && queue.TryAcquire(1) {
		return queue, nil
	}
	if isForLocks(r) && isShortCall(r) { // also of a local client, whose permits blocking queries may hold
		queue = p.calls
	} else if remote {
		queue = p.queries
	}
	return queue, queue.Acquire(r.Context(), 1)
}

// handleError responds when Consul didn't. It uses status 500, the only one on which Consul's
// clients retry.
func (p *Proxy) handleError(w http.ResponseWriter, r *http.Request, err error) {
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		refuse(w, r, http.StatusRequestEntityTooLarge, fmt.Sprintf(
			"the body is too large: %d bytes at most, or ask a Consul agent", tooLarge.Limit))
	case errors.Is(err, context.Canceled): // shutdown, or the client is gone and won't read this
		refuse(w, r, http.StatusInternalServerError, "this gateway is stopping: try again")
	default:
		refuse(w, r, http.StatusInternalServerError, fmt.Sprintf("the Consul agent at %s doesn't "+
			"answer: %v. Start it, or set CONSUL_HTTP_ADDR for the gateway", p.agent, err))
	}
}

// refuse sends an error in plain text, as Consul does.
func refuse(w http.ResponseWriter, r *http.Request, status int, text string) {
	httpapi.FailText(w, r, status, text+"\n")
}
