package consulkv

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/integration/harness/clustertest"
)

// enterprise stands in for /v1/txn of Consul Enterprise, as its documentation describes it. The token
// PARTITION.NAMESPACE may write all keys there, and none elsewhere. An operation that names no partition or
// namespace is in the token's.
func enterprise(w http.ResponseWriter, r *http.Request) {
	var ops api.TxnOps
	if err := json.NewDecoder(r.Body).Decode(&ops); err != nil {
		http.NotFound(w, r)
		return
	}
	partition, namespace, _ := strings.Cut(r.Header.Get("X-Consul-Token"), ".")
	var resp api.TxnResponse
	for i, op := range ops {
		if namespace == "" || cmp.Or(op.KV.Partition, partition) != partition || cmp.Or(op.KV.Namespace, namespace) != namespace {
			resp.Errors = append(resp.Errors, &api.TxnError{OpIndex: i, What: "Permission denied"})
		}
	}
	if resp.Errors != nil {
		w.WriteHeader(http.StatusConflict)
	}
	_ = json.NewEncoder(w).Encode(resp) // the client reports a cut response
}

func TestAClusterServesOneNamespace(t *testing.T) {
	for _, env := range []consulacl.Scope{{}, {Namespace: "infra", Partition: "eu"}} {
		t.Setenv("CONSUL_NAMESPACE", env.Namespace)
		t.Setenv("CONSUL_PARTITION", env.Partition)
		config := api.DefaultConfig()
		config.Address = serve(t, http.HandlerFunc(enterprise))
		t.Cleanup(config.Transport.CloseIdleConnections)
		consul, err := consulacl.NewConsul(config, func() string { return "" })
		if err != nil {
			t.Fatal(err)
		}
		r := newRouter(t, clustertest.NewStore(t), Options{})
		r.Access = acltest.Start(t, "none", consul)

		ns, partition := cmp.Or(env.Namespace, "default"), cmp.Or(env.Partition, "default")
		own := partition + "." + ns
		const set = `[{"KV":{"Verb":"set","Key":"a","Value":"Mg=="}},{"KV":{"Verb":"set","Key":"b",%q:%q}}]`
		for _, tt := range []struct {
			token, request, body string
			status               int
			has                  string
		}{
			{own, "PUT /v1/kv/a?ns=" + ns + "&partition=" + partition, "1", 200, "true"},
			{partition + ".team", "GET /v1/kv/a", "", 403, ""},
			{partition + ".team", "PUT /kv/a", "2", 403, ""},
			{"us." + ns, "PUT /v1/kv/a", "2", 403, ""},
			{own, "PUT /v1/kv/a?ns=team", "2", 400, fmt.Sprintf(`only the namespace %q, not "team"`, ns)},
			{own, "DELETE /v1/kv/?recurse&ns=*", "", 400, "only the namespace"},
			{own, "PUT /v1/txn", fmt.Sprintf(set, "Namespace", "team"), 400, "only the namespace"},
			{own, "PUT /v1/txn", fmt.Sprintf(set, "Partition", "us"), 400, "only the partition"},
			{own, "PUT /v1/txn?ns=team", fmt.Sprintf(set, "Namespace", ""), 400, "only the namespace"},
			{own, "GET /v1/kv/a?raw&ns=" + ns, "", 200, "1"}, // no refused request has changed it
			{own, "PUT /v1/txn?ns=" + ns, fmt.Sprintf(set, "Namespace", ns), 200, `"Key":"b"`},
		} {
			method, target, _ := strings.Cut(tt.request, " ")
			req, got := httptest.NewRequest(method, target, strings.NewReader(tt.body)), httptest.NewRecorder()
			req.Header.Set("X-Consul-Token", tt.token)
			r.ServeHTTP(got, req)
			if got.Code != tt.status || !strings.Contains(got.Body.String(), tt.has) {
				t.Errorf("in %s, %s %s by %s: %d %s, want %d with %q", own, tt.request, tt.body, tt.token,
					got.Code, got.Body, tt.status, tt.has)
			}
		}
	}
}
