package consulproxy

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	consul "github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/integration/harness/consultest"
)

// overHTTPS returns a proxy to an agent that has the certificate of package httptest.
func overHTTPS(t *testing.T, address string, certificate *x509.Certificate) *Proxy {
	t.Helper()
	config := consul.DefaultConfig()
	config.Address = "https://" + address
	config.TLSConfig.CAPem = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Raw})
	p, err := New(config, maxBody, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.transport.(*httpsTransport).http1.CloseIdleConnections)
	t.Cleanup(p.transport.(*httpsTransport).http2.CloseIdleConnections)
	return p
}

// startSecureAgent runs a real agent with HTTPS and a limit on connections, and returns a proxy to it.
func startSecureAgent(t *testing.T, limit int) (*Proxy, *consultest.Agent) {
	t.Helper()
	server := httptest.NewTLSServer(nil) // only for its certificate
	server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "agent.pem")
	if err := os.WriteFile(file, append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})...), 0o600); err != nil {
		t.Fatal(err)
	}
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	agent := consultest.StartWith(t, fmt.Sprintf(`ports { https = %d } limits { http_max_conns_per_client = %d }
		tls { https { cert_file = %q, key_file = %[3]q } }`, ports[0], limit, file))
	return overHTTPS(t, subprocess.Loopback(ports[0]), server.Certificate()), agent
}

func TestRealAgentWithHTTPS(t *testing.T) {
	const limit, queries = 20, 300 // an agent takes 250 requests on a connection
	p, agent := startSecureAgent(t, limit)
	p.LookUpWith(agent.Client)
	h := mounted(p)

	t.Run("a request waits while others hold all connections", func(t *testing.T) {
		set := limitstest.Expect(t, "consul_connections")
		p.DeclareLimits(set)
		var held []net.Conn
		for range limit {
			conn, err := net.Dial("tcp", p.url.Host)
			if err != nil {
				t.Fatal(err)
			}
			held = append(held, conn)
		}
		for range 20 { // the refusal comes during the handshake, or after it
			r, _ := http.NewRequestWithContext(t.Context(), "GET", p.url.String()+"/v1/status/leader", nil)
			if _, err := p.transport.RoundTrip(r); !errors.Is(err, errRefused) {
				t.Errorf("with all connections taken: %v, want %v", err, errRefused)
			}
		}
		created := make(chan *httptest.ResponseRecorder)
		go func() { created <- send(h, "PUT /v1/session/create", `{"NodeChecks":[]}`) }()
		consultest.Await(t, "the limit is named", func() bool { return len(set.Recent()) > 0 })
		for _, conn := range held {
			conn.Close()
		}
		if w := <-created; w.Code != 200 {
			t.Errorf("a new session: %d %s", w.Code, w.Body)
		}
	})

	t.Run("all blocking queries wait at the agent", func(t *testing.T) {
		p.transport.(*httpsTransport).http2.CloseIdleConnections()
		p.connections.refusedAt = p.connections.refusedAt.Add(-limitMemory)
		p.DeclareLimits(limitstest.Expect(t))
		_, meta, err := agent.Client.Session().List(nil)
		if err != nil {
			t.Fatal(err)
		}
		var sent atomic.Int64
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{WroteHeaders: func() { sent.Add(1) }})
		var clients sync.WaitGroup
		for range queries {
			clients.Go(func() {
				r, _ := http.NewRequestWithContext(ctx, "GET", fmt.Sprint("/v1/session/list?index=", meta.LastIndex), nil)
				resp, err := p.Send(r)
				if err != nil {
					t.Error(err)
					return
				}
				defer resp.Body.Close()
				if body, _ := io.ReadAll(resp.Body); !strings.Contains(string(body), "news") {
					t.Errorf("a blocking query has returned %s, want the new session", body)
				}
			})
		}
		consultest.Await(t, "all queries are sent", func() bool { return sent.Load() >= queries })
		p.connections.mu.Lock()
		waiting := len(p.connections.waits)
		p.connections.mu.Unlock()
		if w := send(h, "PUT /v1/session/create", `{"Name":"news","NodeChecks":[]}`); w.Code != 200 || waiting != queries {
			t.Errorf("a new session: %d %s, while %d queries wait at the agent, want %d", w.Code, w.Body, waiting, queries)
		}
		clients.Wait()
	})
}

func TestAgentBehindHTTPSWithoutHTTP2(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s", r.Proto, body)
	}))
	defer server.Close()
	p := overHTTPS(t, server.Listener.Addr().String(), server.Certificate())
	for range 2 {
		if w := send(mounted(p), "PUT /v1/event/fire/a", "body"); w.Body.String() != "HTTP/1.1 body" {
			t.Errorf("got %d %s, want the body over HTTP/1.1", w.Code, w.Body)
		}
	}
	if p.connections.isMultiplexed() {
		t.Error("blocking queries aren't limited, though each takes a connection")
	}
}

func TestUntrustedAgentIsNoRefusal(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	r, _ := http.NewRequestWithContext(t.Context(), "GET", server.URL, nil)
	if _, err := newHTTPSTransport(new(http.Transport)).RoundTrip(r); !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Errorf("got %v, want an error about the certificate", err)
	}
}
