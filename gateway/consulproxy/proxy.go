// Package consulproxy hands requests on to the Consul agent that the gateway uses. So a client of
// Consul needs one address: ringkv's gateway has the keys, and Consul has all else.
//
//	/v1/kv/app/a               ringkv, see consulkv
//	/v1/kv/locks/a             Consul, with -consul-keys locks/
//	/v1/health/…, /ui/, …      Consul
//
// An agent's API can register services and run checks. So only programs on the gateway's own machine
// may use it. Their tokens are passed on, and never the gateway's.
//
// Start reading at Proxy.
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
	// An agent takes 200 connections from one address. Other programs on this machine need some.
	maxRequests = 128
	// Consul answers a blocking query after 10 minutes and a sixteenth of that, at the latest.
	maxWait = 11 * time.Minute
)

// A Proxy hands on every request that it gets. Mount chooses which those are.
type Proxy struct {
	agent   string        // its address, for error texts
	turns   chan struct{} // holds one element for each request under way
	limit   *limits.Limit // of turns
	maxBody int64
	reverse httputil.ReverseProxy
}

// New returns a proxy to an agent. Bodies of requests may have up to maxBody bytes.
func New(config *consul.Config, maxBody int64, log *slog.Logger) (*Proxy, error) {
	address := config.Address
	// NewClient takes the address apart, and sets up TLS or the unix socket, all in config.
	if _, err := consul.NewClient(config); err != nil {
		return nil, fmt.Errorf("set up the proxy to Consul from CONSUL_ variables: %w", err)
	}
	transport := config.HttpClient.Transport.(*http.Transport).Clone()
	transport.DisableCompression = true // the client and Consul agree on that
	transport.ResponseHeaderTimeout = maxWait
	agent := &url.URL{Scheme: config.Scheme, Host: config.Address, Path: config.PathPrefix}
	if strings.HasPrefix(config.Address, "/") { // a unix socket, which needs no name
		agent.Host = "localhost"
	}
	p := &Proxy{agent: address, turns: make(chan struct{}, maxRequests), maxBody: maxBody}
	p.reverse = httputil.ReverseProxy{
		Transport:    transport,
		Rewrite:      func(r *httputil.ProxyRequest) { rewrite(r, agent) },
		ErrorHandler: p.failed,
		ErrorLog:     slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	return p, nil
}

// DeclareLimits adds the proxy's limit to set. Call it before the proxy serves.
func (p *Proxy) DeclareLimits(set *limits.Set) {
	p.limit = set.Declare("consul_requests", maxRequests, "requests passed on to Consul",
		"have clients ask a Consul agent for everything but keys")
}

// rewrite directs a request to the agent. An agent that gets no token uses its own default token,
// which may allow more than the client has. So the client's token is sent, or "anonymous". Consul
// prefers a token in the query, which is passed on as it is.
func rewrite(r *httputil.ProxyRequest, agent *url.URL) {
	r.SetURL(agent)
	r.Out.URL.RawQuery = r.In.URL.RawQuery // even if it isn't valid: that is for Consul to say
	r.Out.Header.Set("X-Consul-Token", cmp.Or(httpapi.HeaderToken(r.Out.Header), "anonymous"))
	r.Out.Header.Del("Expect") // the gateway itself says 100 Continue
}

// ServeHTTP hands a request on, and streams the answer.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if httpapi.CleanPath(r.URL.Path) == "/v1/snapshot" { // which would pass for a backup
		refuse(w, r, http.StatusNotImplemented, "a snapshot of Consul has none of ringkv's keys: "+
			"save those with ringkv export, and restore them with ringkv import. For a "+
			"snapshot of Consul itself, set CONSUL_HTTP_ADDR to its agent: here that is "+p.agent)
		return
	}
	if !httpapi.FromLoopback(r) {
		refuse(w, r, http.StatusForbidden, "only programs on the gateway's own machine may "+
			"use Consul through it, and not through a proxy: ask a Consul agent instead")
		return
	}
	select {
	case p.turns <- struct{}{}:
		defer func() { <-p.turns }()
	default:
		p.limit.Reached()
		refuse(w, r, http.StatusInternalServerError,
			"too many requests to Consul are under way here: try again, or ask a Consul agent")
		return
	}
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

// failed answers if Consul didn't. Consul's clients try again after a 500 alone.
func (p *Proxy) failed(w http.ResponseWriter, r *http.Request, err error) {
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		refuse(w, r, http.StatusRequestEntityTooLarge, fmt.Sprintf(
			"the body is too large: %d bytes at most, or ask a Consul agent", tooLarge.Limit))
	case errors.Is(err, context.Canceled): // else the client is gone, and doesn't read this
		refuse(w, r, http.StatusInternalServerError, "this gateway is stopping: try again")
	default:
		refuse(w, r, http.StatusInternalServerError, fmt.Sprintf("the Consul agent at %s doesn't "+
			"answer: %v. Start it, or set CONSUL_HTTP_ADDR for the gateway", p.agent, err))
	}
}

// refuse answers in plain text, as Consul does.
func refuse(w http.ResponseWriter, r *http.Request, status int, text string) {
	httpapi.FailText(w, r, status, text+"\n")
}
