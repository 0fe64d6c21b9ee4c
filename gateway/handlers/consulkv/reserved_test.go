package consulkv

import (
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

func TestClientsCannotWriteTheOwnershipTable(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill(record.FoldersKey, ".ringkv/writers/1", ".ringkv/foo")
	before := f.Held(record.FoldersKey)
	h := newRouter(t, f, Options{})
	txn := func(verb string) string { return `[{"KV":{"Verb":"` + verb + `","Key":".ringkv/folders"}}]` }
	for _, tt := range []struct {
		method, path, body string
		code               int
	}{
		{"PUT", "/kv/.ringkv/folders", "x", 403},
		{"DELETE", "/kv/.ringkv%2Ffolders", "", 403},
		{"GET", "/kv/.ringkv/folders", "", 200},
		{"PUT", "/v1/kv/.ringkv/folders", "x", 403},
		{"PUT", "/v1/kv/.ringkv/folders?acquire=s", "x", 403},
		{"DELETE", "/v1/kv/.ringkv/folders", "", 403},
		{"DELETE", "/v1/kv/.ringkv/folders?recurse", "", 403},
		{"GET", "/v1/kv/.ringkv/folders", "", 200},
		{"PUT", "/v1/txn", txn("set"), 403},
		{"PUT", "/v1/txn", txn("delete"), 403},
		{"PUT", "/v1/txn", txn("get"), 200},
		{"PUT", "/kv/.ringkv/backup", "x", 200},
		{"DELETE", "/v1/kv/.ringkv/?recurse", "", 200},
		{"GET", "/kv/.ringkv/foo", "", 404},
		{"PUT", "/kv/.ringkv/writers/1", "x", 403},
		{"PUT", "/v1/kv/.ringkv/writers/2", "x", 403},
		{"DELETE", "/v1/kv/.ringkv/writers/?recurse", "", 403},
		{"GET", "/kv/.ringkv/writers/1", "", 200},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(tt.method, tt.path, strings.NewReader(tt.body)))
		if now := f.Held(record.FoldersKey); w.Code != tt.code || now.Version != before.Version {
			t.Fatalf("%s %s %s = %d %s, want %d; the table is %+v", tt.method, tt.path, tt.body, w.Code,
				w.Body, tt.code, now)
		}
	}
}
