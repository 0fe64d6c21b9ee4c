package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/hashring/base/keyname"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func TestParametersOfWrites(t *testing.T) {
	store := clustertest.NewStore(t)
	h := newTestRouter(t, store, Limits{})
	for _, c := range []struct {
		line   string
		status int
		want   string // a part of the error, or all warnings of a success
	}{
		{"DELETE /kv/k?dry-run", 400, "/apply/?dry-run"},
		{"DELETE /kv/k?x&dryRun=1", 400, `no parameter \"dryRun\"`},
		{"PUT /kv/k?%44RY_RUN", 400, "/apply/?dry-run"},
		{"PUT /kv/k?version=000cdd2617b9a1c3-84d0d36bb0bf24ec", 400, "If-Match"},
		{"PUT /kv/k?If-None-Match=*", 400, "the header If-None-Match"},
		{"PUT /kv/k?TTL=30s", 400, "lower case"},
		{"PUT /kv/k?key=other", 400, "either in the path"},
		{"DELETE /kv/k?recursive", 400, "rm -r"},
		{"DELETE /kv/k?limit=1", 400, "leave it out"},
		{"PUT /kv/k?CAS=1", 501, "Consul's API"},
		{"PUT /kv/k?cas=1", 501, "Consul's API"},
		{"PUT /kv/k", 200, ""},
		{"PUT /kv/k?ttl=30s&token=t&", 200, ""},
		{"PUT /kv/?key=k&ttl=30s", 200, ""},
		{"DELETE /kv/?key=k", 200, ""},
		{"PUT /kv/k?trace=1&other", 200, `the parameter "trace" has no effect on this write`},
		{"PUT /kv/k?raw", 200, `the parameter "raw" has no effect on this write`},
		{"DELETE /kv/k?%0d%0a%c3%a9", 200, `the parameter "\r\n\u00e9" has no effect on this write`},
		{"DELETE /kv/k?%zz", 200, `the parameter "%zz" has no effect on this write`},
		{"PUT /kv/a//b?x", 200, keyname.Warning("a//b") + `|the parameter "x" has no effect on this write`},
	} {
		var body *string
		if strings.HasPrefix(c.line, "PUT") {
			body = text("v")
		}
		writes := countWrites(store)
		w := do(h, c.line, body)
		warnings := strings.Join(w.Header().Values(keyname.WarningHeader), "|")
		if (c.status == http.StatusOK && (w.Code != c.status || warnings != c.want || writes.Load() != 1)) ||
			(c.status != http.StatusOK && (w.Code != c.status || !strings.Contains(w.Body.String(), c.want) || writes.Load() != 0)) {
			t.Errorf("%s = %d %s, with %d writes and the warnings %q. Want %d %s",
				c.line, w.Code, w.Body, writes.Load(), warnings, c.status, c.want)
		}
	}
	if w := do(h, "GET /kv/a//b?version=1&dry-run", nil); w.Code != http.StatusOK {
		t.Errorf("a read with unknown parameters = %d %s", w.Code, w.Body)
	}
}

func TestUsualParametersOfWritesAllocateNothing(t *testing.T) {
	tier.CI(t)
	for _, target := range []string{"/kv/k", "/kv/k?ttl=30s"} {
		r := httptest.NewRequest(http.MethodPut, target, nil)
		if n := testing.AllocsPerRun(10, func() { _, _ = CheckWriteParameters(r, kvPrefix, "ttl") }); n > 0 {
			t.Errorf("%s takes %v allocations", target, n)
		}
	}
}

func TestMissingFolderKeyPointsToList(t *testing.T) {
	h := newTestRouter(t, clustertest.NewStore(t), Limits{})
	for line, want := range map[string]string{
		"GET /kv/app/":       "use /list/app/",
		"GET /kv/a%3Fb%20c/": "use /list/a%3Fb%20c/",
		"GET /kv/?key=a/./":  "use /list/?key=a%2F.%2F",
		"GET /kv/app":        `under this key"`,
		"GET /kv/":           "/list/",
		"GET /keys":          "/list/",
	} {
		if w := do(h, line, nil); !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s = %s, want %s", line, w.Body, want)
		}
	}
}
