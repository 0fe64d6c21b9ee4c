package client

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestTheTokenFollowsNoRedirectToAnotherHost(t *testing.T) {
	var got string
	target := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got = "token " + r.Header.Get("X-Consul-Token")
	}))
	defer target.Close()
	otherHost := strings.Replace(target.URL, "127.0.0.1", "localhost", 1)
	t.Setenv("CONSUL_HTTP_SSL_VERIFY", "false")
	for _, c := range []struct {
		start           func(http.Handler) *httptest.Server
		to, token, want string
	}{
		{httptest.NewServer, target.URL, "secret", "token secret"},
		{httptest.NewServer, otherHost, "", "token "},
		{httptest.NewServer, otherHost, "secret", ""},
		{httptest.NewTLSServer, target.URL, "secret", ""},
	} {
		got = ""
		gateway := c.start(http.RedirectHandler(c.to, http.StatusTemporaryRedirect))
		defer gateway.Close()
		client, err := New(silent, gateway.URL, c.token)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Fetch(t.Context(), Request{Path: "/status"})
		if err == nil {
			resp.Body.Close()
		} else if !strings.Contains(err.Error(), c.to) || !strings.Contains(err.Error(), "-gateway") {
			t.Errorf("the error %q names no next step", err)
		}
		if got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("from %s, %s gets %q, want %q; error: %v", gateway.URL, c.to, got, c.want, err)
		}
	}
}

func TestAnAddressWithThePathOfKeysIsRefused(t *testing.T) {
	for path, refused := range map[string]bool{"/v1/kv": true, "/v1/kv/": true, "/proxy/v1/kv/app": true, "/v1/kvs": false} {
		if _, err := New(silent, "http://gateway:8001"+path, ""); (err != nil) != refused {
			t.Errorf("an address with the path %s: %v", path, err)
		}
	}
}
