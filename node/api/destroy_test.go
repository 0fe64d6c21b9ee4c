package api

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/clustertest"
)

func TestWhoMayDestroy(t *testing.T) {
	tests := []struct {
		access    Access
		remote    string
		get, post int
	}{
		{Loopback, "127.0.0.1:1234", 202, 202},
		{Loopback, "127.8.8.8:1234", 202, 202},
		{Loopback, "[::1]:1234", 202, 202},
		{Loopback, "[::ffff:127.0.0.1]:1234", 202, 202},
		{Loopback, "10.0.0.7:1234", 403, 403},
		{Loopback, "[2001:db8::1]:1234", 403, 403},
		{Loopback, "nonsense", 403, 403},
		{Any, "10.0.0.7:1234", 202, 202},
		{Off, "127.0.0.1:1234", 404, 404},
		{"", "127.0.0.1:1234", 404, 404},
	}
	for _, tt := range tests {
		for method, code := range map[string]int{"GET": tt.get, "POST": tt.post} {
			r := httptest.NewRequest(method, "/destroy", nil)
			r.Host, r.RemoteAddr = "localhost:5000", tt.remote
			wantDestroyed(t, tt.access, r, code)
			r.Header.Set("X-Forwarded-For", "127.0.0.1") // what a proxy says can't help
			if tt.access == Loopback {
				code = 403
			}
			wantDestroyed(t, tt.access, r, code)
		}
	}
}

// A browser on the node's machine may show any web page. No page can make it kill the node.
func TestWebPagesDestroyNothing(t *testing.T) {
	for _, tt := range []struct {
		method, host string
		header, text string
		code         int
	}{
		{"GET", "localhost:5001", "", "", 202}, // curl
		{"GET", "LOCALHOST", "", "", 202},
		{"GET", "[::1]:5001", "", "", 202},
		{"GET", "127.0.0.1", "", "", 202},
		{"GET", "localhost:5001", "Sec-Fetch-Site", "cross-site", 403}, // <img src=…>
		{"GET", "localhost:5001", "Sec-Fetch-Site", "none", 403},       // a link in a mail
		{"GET", "localhost:5001", "Referer", "http://evil.example/", 403},
		{"GET", "localhost:5001", "Origin", "null", 403},
		{"POST", "localhost:5001", "", "", 202},
		{"POST", "localhost:5001", "Origin", "http://evil.example", 403}, // a form
		{"POST", "localhost:5001", "Sec-Fetch-Site", "cross-site", 403},  // fetch
		{"POST", "localhost:5001", "Sec-Fetch-Site", "same-site", 403},   // another port's page
		// Browsers leave out Sec-Fetch-Site for plain HTTP, except on localhost. And any name may
		// resolve to 127.0.0.1: DNS rebinding.
		{"GET", "node0:5001", "", "", 403},
		{"GET", "evil.example:5001", "", "", 403},
		{"POST", "evil.example:5001", "", "", 403},
		{"POST", "evil.example:5001", "Origin", "http://evil.example", 403},
	} {
		r := httptest.NewRequest(tt.method, "/destroy", nil)
		r.Host, r.RemoteAddr = tt.host, "127.0.0.1:1234"
		if tt.header != "" {
			r.Header.Set(tt.header, tt.text)
		}
		wantDestroyed(t, Loopback, r, tt.code)
	}
}

// wantDestroyed sends r to a node, and checks that the node is destroyed with 202, and lives with
// any other code.
func wantDestroyed(t *testing.T, access Access, r *http.Request, code int) {
	t.Helper()
	destroyed := false
	n := testNode()
	n.MayDestroy, n.Destroy = access, func() { destroyed = true }
	w := httptest.NewRecorder()
	New(n).ServeHTTP(w, r)
	if w.Code != code || destroyed != (code == 202) {
		t.Errorf("%s with -destroy %s from %s to %s with %v = %d, destroyed %v; want %d",
			r.Method, access, r.RemoteAddr, r.Host, r.Header, w.Code, destroyed, code)
	}
}

// Whoever destroys a node gets the whole answer before the node is gone.
func TestDestroyAnswersFirst(t *testing.T) {
	answered, killed := make(chan struct{}), make(chan struct{})
	n := testNode()
	n.MayDestroy = Loopback
	n.Destroy = func() { <-answered; close(killed) }
	c, err := net.Dial("tcp", serve(t, New(n)))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(c, "POST /destroy HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(resp.Body)
	close(answered)
	<-killed
	if err != nil || resp.StatusCode != http.StatusAccepted || string(body) != `{"success":true}` {
		t.Errorf("POST /destroy = %d %q (%v), want 202 and success", resp.StatusCode, body, err)
	}
}

// Only the exact path destroys.
func TestNoOtherPathDestroys(t *testing.T) {
	n := testNode()
	n.MayDestroy = Any // testNode's Destroy panics
	h := New(n)
	httpapi.MountKV(h, authz.NewStore(clustertest.NewStore(t)), httpapi.Limits{MaxValue: 1 << 10, MaxInflight: 1 << 20})
	for _, path := range []string{
		"/kv/destroy", "/local/destroy", "/kv/../../destroy", "/kv/%2e%2e/destroy", "/./destroy",
		"//destroy", "/destroy/", "/DESTROY", "/%64estroy", "/destroy%20", "/destroy;x",
	} {
		r := httptest.NewRequest("GET", "/x", nil)
		r.Host = "localhost"
		u, err := url.ParseRequestURI(path) // as a server reads it; other ways clean the path
		if err != nil {
			t.Fatal(err)
		}
		r.URL = u
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != 404 && w.Code != 400 {
			t.Errorf("GET %s = %d, want 404 or 400", path, w.Code)
		}
	}
}
