package consulkv

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/clustertest"
)

// servesNothing is a Migration that fails each request for a key or a transaction.
type servesNothing struct{ allInRingkv }

func (servesNothing) ServeKV(http.ResponseWriter, *http.Request, string, httpapi.Handler) error {
	return httpapi.NotReady
}

func (servesNothing) ServeTxn(http.ResponseWriter, *http.Request, []byte, api.TxnOps, httpapi.Handler) error {
	return httpapi.NotReady
}

func TestRedirectsToDatacenters(t *testing.T) {
	all, err := ParseDatacenters([]string{"dc1=http://near", "dc2=https://far:8001/", "dc3=http://[::1]/a%2Fb",
		"loop=http://example.com"})
	if err != nil {
		t.Fatal(err)
	}
	own := "dc1"
	o := Options{Datacenters: all, Datacenter: func() string { return own },
		Migration: allInRingkv{},
		Consul:    http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })}
	store := clustertest.NewStore(t)
	h := newRouter(t, store, o)
	expect := func(method, target, body string, status int, want string) {
		t.Helper()
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, target, strings.NewReader(body)))
		to := w.Header().Get("Location")
		if w.Code != status || (status == 307 && to != want) || (status != 307 && !strings.Contains(w.Body.String(), want)) {
			t.Errorf("%s %s = %d %s %s, want %d %s", method, target, w.Code, to, w.Body, status, want)
		}
	}
	const set, catalog = `{"KV":{"Verb":"set","Key":"a"}}`, `{"Node":{"Verb":"get","Node":{"Node":"n"}}}`
	redirects := func() {
		for _, method := range []string{"GET", "PUT", "DELETE"} {
			for _, path := range []string{"/v1/kv/a%2Fb%20%3F%25+%C3%A9?x=%2b+&dc=dc2&raw", "/v1/kv/?recurse&datacenter=dc2"} {
				expect(method, path, "v", 307, "https://far:8001"+path)
			}
		}
		expect("PUT", "/v1/txn?dc=dc3", "["+set+"]", 307, "http://[::1]/a%2Fb/v1/txn?dc=dc3")
		expect("PUT", "/v1/txn?dc=dc2", "["+set+","+catalog+"]", 307, "https://far:8001/v1/txn?dc=dc2")
	}
	redirects()
	expect("GET", "/v1/kv/a?dc=dc1", "", 404, "")
	expect("PUT", "/v1/kv/a?dc=other", "v", 500, "No path to datacenter")
	expect("PUT", "/v1/kv/a?dc=loop", "v", 500, "that is a gateway of dc1")
	expect("PUT", "https://near/v1/kv/a?dc=dc3", "v", 500, "Give dc3 an https:// URL")
	expect("PUT", "/v1/txn?dc=dc2", "["+catalog+"]", http.StatusTeapot, "")

	o.Migration = servesNothing{}
	h = newRouter(t, store, o)
	redirects()
	own = ""
	expect("PUT", "/v1/kv/a?dc=dc1", "v", 500, "doesn't know its datacenter")
	if keys := store.Keys(); len(keys) > 0 {
		t.Errorf("%q were written in this datacenter", keys)
	}
}
