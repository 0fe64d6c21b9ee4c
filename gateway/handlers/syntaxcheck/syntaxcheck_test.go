package syntaxcheck

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/clustertest"
)

func TestCheckIsAdmittedLikeAWrite(t *testing.T) {
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	router.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{"": {},
		"reader": {"app/": consulacl.Read}, "writer": {"app/": consulacl.Write, "app/secret": ""}}))
	httpapi.MountKV(router, authz.NewStore(clustertest.NewStore(t)), httpapi.Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20})
	Mount(router)
	const edit = `{"old":"a: 1\nb: 2","value":"a: 1\n b: 2"}`
	for _, c := range []struct {
		token, site, key, body string
		status                 int
		want                   string
	}{
		{"writer", "", "app/a", edit, 200, `"line": 2`},
		{"writer", "", "app/a", `{"value":"{"}`, 200, `"broken": false`},
		{"writer", "", "?key=app/a.json", `{"value":""}`, 200, `"JSON"`},
		{"writer", "", "app/a", `{"old":"a:\n b: 1\n   c: 1","value":"a:\n b: 1\n  c: 1"}`, 200, `"line": 3`},
		{"writer", "", "app/a.ini", `{"value":"<<<<<<< a\n=======\n>>>>>>> b"}`, 200, `"format": "text"`},
		{"writer", "", "app/a", `{}`, 400, "is missing"},
		{"writer", "", "app/a", `{"value":1}`, 400, "must be like"},
		{"writer", "", "app/a", strings.Repeat(" ", maxBody+1), 413, "a check takes at most"},
		{"writer", "", "app/secret", edit, 403, ""},
		{"writer", "cross-site", "app/a", edit, 403, "another site"},
		{"reader", "", "app/a", edit, 403, "key:write"},
		{"", "", "app/a", edit, 403, ""},
		{"", "", "", edit, 400, "empty"},
	} {
		request := httptest.NewRequest(http.MethodPost, path+c.key, strings.NewReader(c.body))
		request.Header.Set("X-Consul-Token", c.token)
		request.Header.Set("Sec-Fetch-Site", c.site)
		got := httptest.NewRecorder()
		router.ServeHTTP(got, request)
		if got.Code != c.status || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%q checks %q with %.40q: got %d %s, want %d %s", c.token, c.key, c.body, got.Code, got.Body, c.status, c.want)
		}
	}
	if used := router.Values().Budget().Used(); used != 0 {
		t.Errorf("%d bytes are still reserved", used)
	}
}
