package fakeconsul

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// A route is a pattern of http.ServeMux, the query parameters that it knows, and its handler. The handler runs with
// Consul.mu held.
type route struct {
	pattern string
	params  string // separated by spaces
	serve   func(*request) response
}

const (
	// commonParams are known on all routes. Gateways add via to their own requests, and Consul ignores it.
	commonParams = "dc token stale consistent via"
	blocking     = "index wait "
)

func (c *Consul) routes() []route {
	return []route{
		{"GET /v1/agent/self", "", c.agentSelf},
		{"GET /v1/status/leader", "", c.leader},
		{"GET /v1/acl/token/self", "", c.aclsDisabled},
		{"POST /v1/internal/acl/authorize", "", c.aclsDisabled},
		{"GET /status", "", c.noSuchPage}, // programs ask for it to tell an agent from a gateway

		{"PUT /v1/agent/service/register", "", c.registerService},
		{"PUT /v1/agent/service/deregister/{name...}", "", c.deregisterService},
		{"PUT /v1/agent/service/maintenance/{name...}", "enable reason", c.setMaintenance},
		{"GET /v1/agent/service/{name...}", "", c.agentService},
		{"GET /v1/agent/services", "filter", c.agentServices},

		{"PUT /v1/agent/check/register", "", c.registerCheck},
		{"PUT /v1/agent/check/deregister/{name...}", "", c.deregisterCheck},
		{"PUT /v1/agent/check/update/{name...}", "", c.updateTTL},
		{"GET /v1/agent/checks", "filter", c.agentChecks},

		{"GET /v1/health/service/{name...}", blocking + "filter tag passing", c.healthOfService},
		{"GET /v1/health/node/{name...}", blocking + "filter", c.healthOfNode},
		{"GET /v1/catalog/service/{name...}", blocking + "filter tag", c.catalogService},
		{"GET /v1/catalog/nodes", blocking + "filter", c.catalogNodes},
		{"GET /v1/catalog/datacenters", "", func(*request) response { return response{value: []string{datacenter}} }},

		{"GET /v1/kv/{name...}", blocking + "recurse keys separator raw per_page", withKey(c.getKeys)}, // Consul ignores per_page
		{"PUT /v1/kv/{name...}", "flags cas acquire release", withKey(c.putKey)},
		{"DELETE /v1/kv/{name...}", "recurse cas", withKey(c.deleteKeys)},
		{"PUT /v1/txn", "", c.txn},

		{"PUT /v1/session/create", "", c.createSession},
		{"PUT /v1/session/renew/{name...}", "", withSessionID(c.renewSession)},
		{"PUT /v1/session/destroy/{name...}", "", withSessionID(c.destroySession)},
		{"GET /v1/session/info/{name...}", blocking, withSessionID(c.sessionInfo)},
		{"GET /v1/session/node/{name...}", blocking, c.listSessions},
		{"GET /v1/session/list", blocking, c.listSessions},

		{"/", "", func(r *request) response { return c.unsupported(r, "this route") }},
	}
}

// A request is an HTTP request whose body has been read.
type request struct {
	*http.Request
	name  string // the rest of the path: a key, an ID or a name
	query url.Values
	body  []byte
}

// A response has either a value, which is sent as JSON, or a text.
type response struct {
	status int    // 0 means 200
	index  uint64 // X-Consul-Index; 0 for none
	value  any
	text   string

	isTxnRead  bool // a read-only transaction has the headers of a query, but no index
	isStreamed bool // Consul serves blocking health queries by streaming, and those never report a known leader
}

func failure(status int, format string, args ...any) response {
	return response{status: status, text: fmt.Sprintf(format, args...)}
}

// undecodable is the response to a body that isn't the expected JSON.
func undecodable(err error) response {
	return failure(http.StatusBadRequest, "Request decode failed: %v", err)
}

// unsupported fails the test, because a made-up response could let it pass for the wrong reason.
func (c *Consul) unsupported(r *request, what string) response {
	c.t.Errorf("fakeconsul: %s %s: no support for %s. If Consul has it, add it to this package and to TestContract",
		r.Method, r.URL.RequestURI(), what)
	return failure(http.StatusNotImplemented, "fakeconsul has no support for %s", what)
}

func (c *Consul) newMux() *http.ServeMux {
	mux := http.NewServeMux()
	for _, route := range c.routes() {
		params := strings.Fields(commonParams + " " + route.params)
		mux.HandleFunc(route.pattern, func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/v1/") {
				w.Header().Set("X-Consul-Default-Acl-Policy", "allow")
			}
			var body []byte
			if r.Body != nil {
				var err error
				if body, err = io.ReadAll(r.Body); err != nil {
					failure(http.StatusInternalServerError, "%v", err).write(w)
					return
				}
			}
			c.dispatch(&request{r, r.PathValue("name"), r.URL.Query(), body}, params, route.serve).write(w)
		})
	}
	return mux
}

// dispatch calls serve, unless the request is one to refuse on any route. The response is written after c.mu is
// unlocked, so its value must share nothing that a later write modifies.
func (c *Consul) dispatch(r *request, params []string, serve func(*request) response) response {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return stopped
	}
	for _, name := range slices.Sorted(maps.Keys(r.query)) {
		if !slices.Contains(params, name) && r.Pattern != "/" {
			return c.unsupported(r, fmt.Sprintf("the query parameter %q", name))
		}
	}
	if dc := r.query.Get("dc"); dc != "" && dc != datacenter && !strings.HasPrefix(r.URL.Path, "/v1/agent/") {
		return failure(http.StatusInternalServerError, "No path to datacenter")
	}
	if r.Method == http.MethodPut || r.Method == http.MethodDelete {
		c.beginWrite()
	}
	return serve(r)
}

func (resp response) write(w http.ResponseWriter) {
	header, body := w.Header(), []byte(resp.text)
	if resp.value != nil {
		var err error
		if body, err = json.Marshal(resp.value); err != nil {
			panic(err) // all values are of this package's types
		}
		header.Set("Content-Type", "application/json")
	} else if len(body) > 0 {
		header.Set("Content-Type", "text/plain; charset=utf-8")
	}
	if resp.index != 0 {
		header.Set("X-Consul-Index", strconv.FormatUint(resp.index, 10))
	}
	if resp.index != 0 || resp.isTxnRead {
		header.Set("X-Consul-KnownLeader", strconv.FormatBool(!resp.isStreamed))
		header.Set("X-Consul-LastContact", "0")
	}
	header.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(max(resp.status, http.StatusOK))
	_, _ = w.Write(body) // the client may be gone
}
