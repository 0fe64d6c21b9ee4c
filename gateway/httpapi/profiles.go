package httpapi

import (
	"net/http"
	"net/http/pprof" // it also registers on http.DefaultServeMux, which NewServer never serves
	"strings"
)

const profilesPath = "/debug/pprof/"

// MountProfiles adds Go's runtime profiles, for operators on the program's own machine.
func MountProfiles(r *Router) {
	r.With(requireLocal).With(r.requireOperator).Handle(http.MethodGet, profilesPath, serveProfile)
}

func requireLocal(_ http.ResponseWriter, r *http.Request) error {
	if !FromLoopback(r) || r.Header.Get("Sec-Fetch-Site") == "cross-site" {
		return Forbidden.WithDetail("profiles are for local requests only: ask on the server's machine, at a loopback " +
			"address, and not through a proxy or from a web page. With -trust-loopback=false, no request is local")
	}
	return nil
}

func serveProfile(w http.ResponseWriter, r *http.Request) error {
	switch strings.TrimPrefix(r.URL.Path, profilesPath) {
	case "cmdline":
		return NotFound.WithDetail("the command line isn't served, since it may have secrets: see ps")
	case "profile":
		pprof.Profile(w, r)
	case "trace":
		pprof.Trace(w, r)
	default:
		pprof.Index(w, r) // it also serves the named profiles, such as heap
	}
	return nil
}
