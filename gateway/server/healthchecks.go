package server

import (
	"fmt"
	"net/http"

	"ringkv/gateway/httpapi"
)

// This file answers the health checks that load balancers in front of Consul usually have, so that such a load
// balancer can be pointed at gateways. Like /readyz, they need no token, and pass while the gateway is ready.

const leaderPath = "/v1/status/leader"

// mountConsulChecks adds the health checks. Call it before routes.Mount, whose fallback takes all of /v1/.
func (g *gateway) mountConsulChecks(r *httpapi.Router) {
	r.Open.Rest("/readyz", func(req *http.Request) bool { // HAProxy's default
		return req.Method == http.MethodOptions && req.URL.Path == "/"
	}, g.showReadiness)
	r.Open.Rest("/readyz", g.isLeaderCheck, g.leaderCheck)
}

// isLeaderCheck reports whether a request asks for Consul's leader, and can't be forwarded to Consul.
func (g *gateway) isLeaderCheck(r *http.Request) bool {
	return r.URL.Path == leaderPath && (r.Method == http.MethodGet || r.Method == http.MethodHead) &&
		(g.Consul == nil || !httpapi.FromLoopback(r))
}

// leaderCheck responds with the gateway's own address as the leader, since some load balancers treat an empty address
// as a failure. It doesn't ask Consul, because a gateway also serves keys while Consul has no leader.
func (g *gateway) leaderCheck(w http.ResponseWriter, r *http.Request) error {
	if why := g.whyNotReady(r.Context()); why != "" {
		httpapi.Text(w, http.StatusServiceUnavailable, why+"\n")
		return httpapi.NotReady
	}
	return httpapi.JSON(w, http.StatusOK, fmt.Sprint(r.Context().Value(http.LocalAddrContextKey)))
}
