package settings_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/program/settings"
)

// An authority is a self-signed certificate of a server, which is its own CA.
type authority struct {
	config *tls.Config
	pem    string
}

func newAuthority(t *testing.T, ip string) authority {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	about := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.ParseIP(ip)},
		DNSNames: []string{"server.dc1.consul"}}
	cert, err := x509.CreateCertificate(rand.Reader, about, about, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return authority{&tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: private}}},
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))}
}

// serveTLS starts an agent that presents the certificate in shown, with a handshake for each request.
func serveTLS(t *testing.T, shown *atomic.Pointer[tls.Config]) {
	agent := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "close")
		_, _ = io.WriteString(w, "{}")
	}))
	agent.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return shown.Load(), nil }}
	agent.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	agent.StartTLS()
	t.Cleanup(agent.Close)
	t.Setenv("CONSUL_HTTP_ADDR", agent.URL)
}

// expectTrust checks whether the program's own client, and one from Config, accept the agent's certificate.
func expectTrust(t *testing.T, c *settings.Consul, other *api.Client, when string, want bool) {
	t.Helper()
	for _, client := range []*api.Client{c.Client, other} {
		_, err := client.Agent().Self()
		_, isDistrusted := errors.AsType[*tls.CertificateVerificationError](err)
		if (want && err != nil) || (!want && !isDistrusted) {
			t.Errorf("%s: %v, want the agent trusted: %v", when, err, want)
		}
	}
}

func connectTwice(t *testing.T) (*settings.Consul, *api.Client) {
	t.Helper()
	c, err := settings.NewConsul(t.Context(), slog.New(slog.DiscardHandler), prometheus.NewRegistry(), true)
	if err != nil {
		t.Fatal(err)
	}
	other, err := api.NewClient(c.Config())
	if err != nil {
		t.Fatal(err)
	}
	return c, other
}

func TestTheCAFollowsItsFile(t *testing.T) {
	old, next, elsewhere := newAuthority(t, "127.0.0.1"), newAuthority(t, "127.0.0.1"), newAuthority(t, "127.0.0.9")
	for _, variable := range []string{"CONSUL_CACERT", "CONSUL_CAPATH"} {
		t.Run(variable, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "ca.pem")
			write := func(text string) {
				t.Helper()
				err := os.WriteFile(file, []byte(text), 0o600)
				if text == "missing" {
					err = os.Remove(file)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			var shown atomic.Pointer[tls.Config]
			shown.Store(next.config) // with the old one, a slow start could leave a trusted connection for the first step
			serveTLS(t, &shown)
			write(old.pem)
			t.Setenv(variable, map[string]string{"CONSUL_CACERT": file, "CONSUL_CAPATH": filepath.Dir(file)}[variable])
			c, other := connectTwice(t)
			for _, step := range []struct {
				name, file string
				server     authority
				isTrusted  bool
			}{
				{"before the renewal", old.pem, next, false},
				{"after the renewal", next.pem, next, true},
				{"with a CA that was removed", next.pem, old, false},
				{"with an empty file", "", next, true},
				{"without the file", "missing", next, true},
				{"with half a certificate", old.pem[:100], next, true},
				{"with half a bundle", old.pem + next.pem[:100], next, true},
				{"with the certificate of another address", elsewhere.pem, elsewhere, false},
			} {
				write(step.file)
				shown.Store(step.server.config)
				expectTrust(t, c, other, step.name, step.isTrusted)
			}

			t.Setenv("CONSUL_TLS_SERVER_NAME", "server.dc1.consul")
			c, other = connectTwice(t)
			expectTrust(t, c, other, "with the name in its certificate", true)
		})
	}
}
