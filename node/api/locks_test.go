package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
)

func TestLocksOfSessions(t *testing.T) {
	n := testNode()
	n.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{"app": {"": consulacl.Read}}))
	n.EachLock = func(f func(key, session string)) { f("asked", "s1"); f("other", "s2") }
	n.Knows = func(r *http.Request) bool { return r.Header.Get("X-Consul-Token") == "a gateway" }
	h := New(n)
	for token, code := range map[string]int{"": 403, "app": 403, "a gateway": 200} {
		r, w := httptest.NewRequest("GET", "/locks?sessions=S1,s3", nil), httptest.NewRecorder()
		r.Header.Set("X-Consul-Token", token)
		h.ServeHTTP(w, r)
		body := w.Body.String()
		if w.Code != code || strings.Contains(body, "asked") != (code == 200) || strings.Contains(body, "other") {
			t.Errorf("with the token %q: %d %s, want %d", token, w.Code, body, code)
		}
	}
	r, w := httptest.NewRequest("GET", "/locks?prefix=ot", nil), httptest.NewRecorder()
	r.Header.Set("X-Consul-Token", "a gateway")
	if h.ServeHTTP(w, r); !strings.Contains(w.Body.String(), "other") || strings.Contains(w.Body.String(), "asked") {
		t.Errorf("the locks of a prefix are %s", w.Body)
	}
}
