package accesslog

import (
	"log/slog"
	"net/http"
	"strings"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/protocol/record"
)

// This file knows what the URL of each route names. A route must find its key exactly as its handler does, or a client
// could read one key and have another logged. TestAccessLogNamesTheKeysOfEachRoute fails for a route that is missing.

var (
	healthRoutes = []string{"/health-check", "/in-sync", "/livez", "/readyz"}
	// peerRoutes are the routes that nodes and gateways ask each other for.
	peerRoutes = []string{"/erase-values", "/health-check", "/history-capacity", "/history-shortage", "/in-sync", "/locks",
		"/members", "/move", "/past", "/placement", "/readers", "/sessions/seen", "/status", "/top", "/usage"}
)

// An action is what a request does with the key or prefix in its URL.
type action string

const (
	read    action = "read"
	write   action = "write"
	inspect action = "inspect" // the route returns no values, only facts such as sizes or lock holders
	dryRun  action = "dry-run"
)

// A subject is what the URL of a request names. Its name may be invalid.
type subject struct {
	action action
	field  string // "key" or "prefix"; empty if the URL names no keys
	name   string
}

func key(a action, name string) subject    { return subject{a, "key", name} }
func prefix(a action, name string) subject { return subject{a, "prefix", name} }

// subjectOf returns the subject of a request, which is zero for a route that isn't about keys.
func subjectOf(x httpapi.Exchange) subject {
	r, route := x.Request, strings.TrimPrefix(x.Route, "/at/TIME")
	a := write
	if r.Method == http.MethodGet || r.Method == http.MethodHead || route == "/past" {
		a = read
	}
	inPath := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, route), "/")
	name := inPath
	if name == "" { // as httpapi.PathKey
		name, _ = x.Parameter("key")
	}
	switch route {
	case "/kv", "/local", "/erase":
		return key(a, name)
	case "/v1/kv":
		return consulSubject(x, a, inPath)
	case "/list":
		return prefix(a, asFolder(name))
	case "/watch", "/log":
		return keyOrFolder(a, name)
	case "/undo":
		if undoesKeysInBody(r, inPath) {
			return keysInBody(x, inPath)
		}
		return key(writeUnless(r, "dry-run"), name)
	case "/apply", "/mirrors", "/rollouts":
		if a == read && strings.HasPrefix(r.URL.Path, "/mirrors/") { // the hashes of a range, or of some keys
			return prefix(a, inPath)
		}
		if a == read { // the list of mirrors or rollouts
			return subject{}
		}
		if _, isRecursive := x.Parameter("recurse"); isRecursive && route == "/apply" {
			return prefix(writeUnless(r, "dry-run"), inPath)
		}
		return keysInBody(x, asFolder(inPath))
	case "/import", "/erase-values":
		return subject{action: write}
	case "/import/dry-run":
		return subject{action: dryRun}
	case "/export", "/past":
		query := r.URL.Query()
		// Nodes and gateways send /past an empty key with each prefix.
		if query.Get("key") != "" || (route == "/export" && query.Has("key")) {
			return key(a, query.Get("key"))
		}
		return prefix(a, query.Get("prefix"))
	case "/folders", "/folders/finish":
		if a == read { // the list of folders
			return subject{}
		}
		if !r.URL.Query().Has("folder") { // only an empty folder means all keys
			return subject{action: writeUnless(r, "plan")}
		}
		return prefix(writeUnless(r, "plan"), strings.TrimSuffix(r.URL.Query().Get("folder"), "*"))
	case "/folders/restored":
		return key(a, record.FoldersKey)
	case "/du", "/locks", "/usage":
		return prefix(inspect, r.URL.Query().Get("prefix"))
	case "/cut":
		return prefix(inspect, "")
	case "/syntax", "/readers", "/ring/owners":
		return key(inspect, name)
	}
	return subject{}
}

// keysInBody returns the subject of a request that changes only the keys in its body, or in the plan of its rollout.
// Its folder only confines those keys, so a line has it only if the request has failed before they were known.
func keysInBody(x httpapi.Exchange, folder string) subject {
	a := writeUnless(x.Request, "dry-run")
	hasKeys := false
	reqtrace.WithNames(x.Request.Context(), func(n *reqtrace.Names) {
		hasKeys = !n.Writes.IsEmpty() || !n.Reads.IsEmpty()
	})
	if folder == "" || hasKeys || x.Status < http.StatusBadRequest {
		return subject{action: a}
	}
	return prefix(a, folder)
}

// undoesKeysInBody reports whether a request to /undo names a folder, and not a key that ends in a slash.
func undoesKeysInBody(r *http.Request, inPath string) bool {
	isConditional := r.Header["If-Match"] != nil || r.Header["If-None-Match"] != nil
	isFolder := inPath == asFolder(inPath) && !httpapi.HasKeyInQuery(r, "/undo/")
	return isFolder && r.ContentLength != 0 && !isConditional
}

func consulSubject(x httpapi.Exchange, a action, name string) subject {
	_, recurse := x.Parameter("recurse")
	_, keys := x.Parameter("keys")
	if name != "" {
		name = strings.TrimPrefix(httpapi.CleanPath(name), "/")
	}
	isTree := recurse && x.Request.Method != http.MethodPut
	isList := keys && a == read
	if isTree || isList {
		return prefix(a, name)
	}
	return key(a, name)
}

func asFolder(name string) string {
	if name == "" || strings.HasSuffix(name, "/") {
		return name
	}
	return name + "/"
}

func keyOrFolder(a action, name string) subject {
	if name == asFolder(name) {
		return prefix(a, name)
	}
	return key(a, name)
}

// writeUnless returns write, unless the request has the flag by which its route is asked for a dry run.
func writeUnless(r *http.Request, flag string) action {
	var isDryRun bool
	if err := httpapi.ParseFlag(r.URL.Query(), flag, &isDryRun); err == nil && isDryRun {
		return dryRun
	}
	return write
}

// appendVersions appends the fields that say which versions of its keys a request was about. It takes a parameter only
// from a request that has succeeded, whose route has thus accepted it as a time.
func appendVersions(attrs []slog.Attr, x httpapi.Exchange, response http.Header) []slog.Attr {
	add := func(field, value string) {
		if value != "" {
			attrs = append(attrs, slog.String(field, text(value)))
		}
	}
	add("at", response.Get("Ringkv-At"))
	add("since", response.Get("Ringkv-Since"))
	if x.Outcome != httpapi.OK {
		return attrs
	}
	switch strings.TrimPrefix(x.Route, "/at/TIME") {
	case "/kv":
		add("version", strings.Trim(response.Get("Etag"), `"`))
	case "/v1/kv":
		add("index", response.Get("X-Consul-Index"))
	case "/undo":
		add("to", x.Request.URL.Query().Get("to"))
	case "/past":
		query := x.Request.URL.Query()
		add("since", query.Get("from"))
		add("to", query.Get("to"))
	}
	return attrs
}
