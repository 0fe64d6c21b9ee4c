package consulkv

import (
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/integration/harness/clustertest"
)

// Node.js sends Accept-Language, as a browser does.
func TestClientThatIsTakenForABrowserLearnsWhy(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("app/a", "public/a")
	r := newRouter(t, f, Options{})
	r.Names = []string{"KV.corp.internal."}
	r.Access = acltest.Start(t, "10.0.0.0/8", acltest.NewConsul(map[string]acltest.Rules{
		"anonymous": {"public/": consulacl.Read}, "app": {"app/": consulacl.Read}}))
	const trusted, unknown, why = "10.0.0.7", "http://ringkv.prod:8001", "-host-names"
	for _, tt := range []struct {
		from, url, txn string
		code           int
		text           string
	}{
		{trusted, "http://kv.corp.internal:8001/v1/kv/app/?keys", "", 200, "app/a"},
		{trusted, unknown + "/v1/kv/app/?keys", "", 403, why},
		{trusted, unknown + "/v1/kv/?recurse", "", 403, why},
		{trusted, unknown + "/v1/kv/none/?keys", "", 403, why}, // or a page would learn which folders exist
		{trusted, unknown + "/v1/kv/app/a", "", 403, why},
		{trusted, unknown + "/v1/txn", `[{"KV":{"Verb":"get-tree","Key":"app/"}}]`, 403, why},
		{trusted, unknown + "/v1/txn", `[{"KV":{"Verb":"get","Key":"app/a"}}]`, 403, why},
		{trusted, unknown + "/v1/kv/public/?keys", "", 200, "public/a"},
		{trusted, unknown + "/v1/kv/?keys&token=app", "", 200, `["app/a"]`},
		{"192.0.2.7", unknown + "/v1/kv/app/?keys", "", 404, ""}, // as from Consul
	} {
		req, w := httptest.NewRequest("GET", tt.url, strings.NewReader(tt.txn)), httptest.NewRecorder()
		if req.RemoteAddr = tt.from + ":1234"; tt.txn != "" {
			req.Method = "PUT"
		}
		req.Header.Set("Accept-Language", "*")
		if r.ServeHTTP(w, req); w.Code != tt.code || !strings.Contains(w.Body.String(), tt.text) {
			t.Errorf("%+v: %d %s", tt, w.Code, w.Body)
		}
	}
}
