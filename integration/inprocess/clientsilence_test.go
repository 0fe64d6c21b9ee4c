package inprocess_test

import (
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/client"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// A mutedConn drops what it receives while isMuted reports true.
type mutedConn struct {
	net.Conn
	isMuted func() bool
}

func (c mutedConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.isMuted() {
			return n, err
		}
	}
}

func TestClientWatchLeavesASilentConnection(t *testing.T) {
	tier.CI(t)
	for _, http2 := range []bool{true, false} {
		withClient(t, func(t *testing.T, c *inprocess.Cluster, direct *client.Client) {
			listener, err := c.Machine().Listen(":443")
			if err != nil {
				t.Fatal(err)
			}
			forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { // its clients count as local
				r.SetURL(&url.URL{Scheme: "http", Host: direct.Address})
			}}
			forward.Transport, forward.ErrorLog = direct.HTTP.Transport, log.New(io.Discard, "", 0)
			proxy := &httptest.Server{Listener: listener, Config: &http.Server{Handler: forward}, EnableHTTP2: http2}
			proxy.StartTLS()
			defer proxy.Close()

			var failovers atomic.Int32 // each one silences the connections so far
			transport := proxy.Client().Transport.(*http.Transport)
			transport.TLSClientConfig.ServerName = "example.com"
			transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := c.DialContext(ctx, network, addr)
				before := failovers.Load()
				return mutedConn{conn, func() bool { return failovers.Load() > before }}, err
			}
			kv := &client.Client{Address: proxy.URL, HTTP: proxy.Client()}
			mustPut(t, direct, "app/old", "1")
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			copies := make(chan map[string]client.Entry, 10)
			go kv.Watch(ctx, "app/", func(keys map[string]client.Entry) error { copies <- keys; return nil })
			<-copies
			mustPut(t, kv, "other", "1") // with HTTP/1.1, this leaves an idle connection

			failovers.Add(1)
			mustPut(t, direct, "app/new", "2")
			if err := direct.Delete(ctx, "app/old"); err != nil {
				t.Fatal(err)
			}
			select {
			case keys := <-copies:
				if len(keys) != 1 || string(keys["app/new"].Value) != "2" {
					t.Errorf("HTTP/2 is %v: Watch resumes with %v", http2, keys)
				}
			case <-time.After(45 * time.Second):
				t.Errorf("HTTP/2 is %v: Watch doesn't resume", http2)
			}
		})
	}
}
