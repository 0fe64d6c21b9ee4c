package httpapi

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/integration/harness/allocs"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// headRouter has /kv/, and a route that decodes its query as most do.
func headRouter(t *testing.T, maxInflight int64, query Handler) *Router {
	r := NewRouter(prometheus.NewRegistry(), quiet())
	MountKV(r, authz.NewStore(clustertest.NewStore(t)), Limits{MaxValue: 4 << 10, MaxInflight: maxInflight})
	r.Get("/query", query)
	return r
}

func numbered(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func TestAHeadAllocatesASmallMultipleOfItsSize(t *testing.T) {
	server := NewServer(headRouter(t, 1<<20, func(_ http.ResponseWriter, r *http.Request) error {
		r.URL.Query()
		HeaderToken(r.Header)
		return nil
	}), quiet())
	conns, ended := make(chan net.Conn), make(chan error)
	go func() {
		ended <- ServeWithin(server, &pipeListener{conns: conns, closed: make(chan struct{})}, Capacity{Conns: 10, Files: 100})
	}()
	defer func() { server.Close(); <-ended }()
	send := func(target, headers string) func() {
		request := []byte(target + " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n" +
			headers + "\r\n")
		return func() {
			p := newPipe(request)
			conns <- p
			<-p.closed
		}
	}
	const size = 15_000
	base := allocs.Bytes(send("PUT /kv/k", ""))
	for name, request := range map[string]func(){
		"many headers":          send("GET /kv/k", numbered("%x:\n", size/5)),
		"as many as may be":     send("GET /kv/k", numbered("%x:"+strings.Repeat("v", 100)+"\n", 126)),
		"one header many times": send("GET /kv/k", allocs.Widen("«a:\n»", size)),
		"many parameters":       send("GET /query?"+numbered("%x&", size/4), ""),
		"one long parameter":    send(allocs.Widen("GET /query?a=«+»", size), ""),
		"escaped parameters":    send(allocs.Widen("GET /kv/k?«%41&»", size), ""),
		"invalid parameters":    send(allocs.Widen("GET /kv/k?«%&»", size), ""),
		"a long path":           send(allocs.Widen("GET /kv/«%41»", size), ""),
		"many tags":             send("PUT /kv/k", allocs.Widen("If-Match: «\"\",»\r\n", size)),
		"many media types":      send("GET /kv/k", allocs.Widen("Accept: «a/b;q=x,»\r\n", size)),
		"many words":            send("GET /query", allocs.Widen("Authorization: Bearer «a »\r\n", size)),
	} {
		allocs.Check(t, name, size, base, request)
	}
}

func TestHeadersAreCountedForEachRequest(t *testing.T) {
	tier.CI(t)
	c := dial(t, serve(t, headRouter(t, 1<<20, nil), 10, nil))
	for _, row := range []struct{ headers, want int }{
		{maxHeaders, http.StatusOK}, {maxHeaders, http.StatusOK},
		{maxHeaders + 1, http.StatusRequestHeaderFieldsTooLarge},
	} {
		resp, err := exchange(c, "PUT /kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 600\r\n"+
			numbered("X-%d: 1\r\n", row.headers-2)+"\r\n"+strings.Repeat("a line\n", 100)[:600])
		if err != nil || resp.StatusCode != row.want {
			t.Fatalf("%d headers: %v, %v, want %d", row.headers, resp, err, row.want)
		}
	}
}

func TestLargeHeadsCountAgainstMaxInflight(t *testing.T) {
	entered, release := make(chan struct{}), make(chan struct{})
	r := headRouter(t, 64<<10, func(http.ResponseWriter, *http.Request) error {
		close(entered)
		<-release
		return nil
	})
	addr := serve(t, r, 10, nil)
	request := func(c net.Conn, path string, size, want int) {
		resp, err := exchange(c, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\nX: "+
			strings.Repeat("x", size)+"\r\n\r\n")
		if err != nil || resp.StatusCode != want {
			t.Errorf("GET %s with %d bytes of headers: %v, %v, want %d", path, size, resp, err, want)
		}
	}
	waiting, other, answered := dial(t, addr), dial(t, addr), make(chan struct{})
	go func() { defer close(answered); request(waiting, "/query", 10_000, http.StatusOK) }()
	<-entered
	if used := r.values.Budget().Used(); used < 20_000 {
		t.Errorf("a head of 10,000 bytes counts as %d", used)
	}
	request(other, "/kv/k", 10_000, http.StatusServiceUnavailable)
	request(other, "/kv/k", 100, http.StatusNotFound)
	close(release)
	<-answered
	request(other, "/kv/k", 10_000, http.StatusNotFound)
}
