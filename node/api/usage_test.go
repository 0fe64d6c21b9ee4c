package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/hashring/protocol/usage"
)

func TestWhoMayAskForUsage(t *testing.T) {
	n := testNode()
	n.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"": consulacl.Read, "secret/": "deny"}}))
	n.Usage = func(usage.Query) (*usage.Answer, error) {
		return &usage.Answer{Folders: []usage.Folder{{Name: "secret/"}}}, nil
	}
	n.Knows = func(r *http.Request) bool { return r.Header.Get("X-Consul-Token") == "a gateway" }
	h := New(n)
	for _, tt := range []struct {
		token, query string
		code         int
	}{
		{"", "generation=1", 403}, {"app", "generation=1", 403},
		{"a gateway", "generation=1", 200}, {"a gateway", "generation=x", 400},
	} {
		r, w := httptest.NewRequest("GET", "/usage?"+tt.query, nil), httptest.NewRecorder()
		r.Header.Set("X-Consul-Token", tt.token)
		h.ServeHTTP(w, r)
		if w.Code != tt.code || strings.Contains(w.Body.String(), "secret") != (tt.code == 200) {
			t.Errorf("%+v: %d %s", tt, w.Code, w.Body)
		}
	}
}
