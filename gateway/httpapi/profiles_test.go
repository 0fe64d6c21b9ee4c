package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
)

func TestProfilesAreForLocalOperators(t *testing.T) {
	routerWith := func(trust string) *Router {
		r := NewRouter(prometheus.NewRegistry(), quiet())
		r.Access = acltest.Start(t, trust, acltest.NewConsul(map[string]acltest.Rules{
			"operator": {"ringkv/": consulacl.Write}, "app": {"app/": consulacl.Write}}))
		MountProfiles(r)
		return r
	}
	const local, remote = "127.0.0.1:1", "10.0.0.1:1"
	open, strict := routerWith("any"), routerWith("none")
	for _, c := range []struct {
		name                 string
		server               http.Handler
		from, target, header string
		status               int
	}{
		{"the index", open, local, "", "", 200},
		{"a profile", open, local, "goroutine?debug=1", "", 200},
		{"a trace", open, local, "trace?seconds=0.001", "", 200},
		{"the command line", open, local, "cmdline", "", 404},
		{"another machine", open, remote, "heap", "", 403},
		{"a proxy", open, local, "heap", "X-Forwarded-For: 10.0.0.1", 403},
		{"a web page", open, local, "heap", "Sec-Fetch-Site: cross-site", 403},
		{"-trust-loopback=false", TrustLoopback(open, false), local, "heap", "", 403},
		{"an application's token", strict, local, "heap?token=app", "", 403},
		{"an operator's token", strict, local, "heap?token=operator", "", 200},
		{"an operator elsewhere", strict, remote, "heap?token=operator", "", 403},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "http://localhost/debug/pprof/"+c.target, nil)
		r.RemoteAddr = c.from
		if name, value, found := strings.Cut(c.header, ": "); found {
			r.Header.Set(name, value)
		}
		if c.server.ServeHTTP(w, r); w.Code != c.status || w.Body.Len() == 0 {
			t.Errorf("%s: %d %.200q, want %d", c.name, w.Code, w.Body, c.status)
		}
	}
}
