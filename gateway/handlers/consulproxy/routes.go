package consulproxy

import (
	"net/http"
	"net/url"
	"strings"

	"ringkv/gateway/httpapi"
)

// Mount forwards to consul all paths below /v1/ and /ui/ for which r has no route. If consul is
// nil, the response is 501.
func Mount(r *httpapi.Router, consul http.Handler) {
	r.Rest("consul", isConsulPath, func(w http.ResponseWriter, req *http.Request) error {
		sent := req.URL.EscapedPath()
		switch clean := httpapi.CleanPath(sent); {
		case clean != sent:
			// Consul does the same. A CONSUL_HTTP_ADDR with a slash at its end makes //v1/kv/a.
			to := url.URL{Path: clean, RawQuery: req.URL.RawQuery}
			http.Redirect(w, req, to.String(), http.StatusTemporaryRedirect)
		case isKV(req.URL):
			refuse(w, req, http.StatusBadRequest,
				"keys are under /v1/kv/, and transactions at /v1/txn: write the path like that")
			return httpapi.BadRequest
		case consul == nil:
			refuse(w, req, http.StatusNotImplemented,
				"this gateway runs without Consul (-nodes), and has only keys: see /v1/kv/")
			return httpapi.NotSupported
		case !httpapi.FromLoopback(req) && isOpenToRemote(req):
			return admitRemote(r, consul, w, req)
		default:
			consul.ServeHTTP(w, req)
		}
		return nil
	})
}

func isConsulPath(r *http.Request) bool {
	if strings.HasPrefix(r.URL.EscapedPath(), "/kv/") { // always a key, even /kv/../v1/a
		return false
	}
	p := httpapi.CleanPath(r.URL.Path)
	return strings.HasPrefix(p, "/v1/") || p == "/ui" || strings.HasPrefix(p, "/ui/")
}

// isKV reports whether Consul may route a path to its own KV store, such as /v1/%6Bv/a. A value
// written there would end up in Consul, where ringkv's users don't find it. Old agents decode a
// path before they clean it, and new ones clean it first, so isKV tries both orders.
func isKV(u *url.URL) bool {
	after, err := url.PathUnescape(httpapi.CleanPath(u.EscapedPath()))
	if err != nil {
		return true
	}
	for _, p := range []string{httpapi.CleanPath(u.Path), after} {
		if p == "/v1/kv" || strings.HasPrefix(p, "/v1/kv/") ||
			strings.TrimRight(p, "/") == "/v1/txn" {
			return true
		}
	}
	return false
}
