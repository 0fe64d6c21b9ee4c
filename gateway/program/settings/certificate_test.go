package settings_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/program/settings"
)

// writeCertificate writes a key and its certificate into one file. It is valid for 100 hours.
func writeCertificate(t *testing.T, file, name string, left time.Duration) {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	end := time.Now().Add(left)
	about := &x509.Certificate{Subject: pkix.Name{CommonName: name},
		NotBefore: end.Add(-100 * time.Hour), NotAfter: end}
	cert, err := x509.CreateCertificate(rand.Reader, about, about, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestTheClientCertificateFollowsItsFile(t *testing.T) {
	agent := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		fmt.Fprintf(w, `{"Name":%q}`, r.TLS.PeerCertificates[0].Subject.CommonName)
	}))
	agent.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	agent.StartTLS()
	defer agent.Close()
	file, ca := filepath.Join(t.TempDir(), "client.pem"), filepath.Join(t.TempDir(), "ca.pem")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: agent.Certificate().Raw})
	if err := os.WriteFile(ca, text, 0o600); err != nil {
		t.Fatal(err)
	}
	writeCertificate(t, file, "first", 50*time.Hour)
	t.Setenv("CONSUL_HTTP_ADDR", agent.URL)
	t.Setenv("CONSUL_CACERT", ca)
	t.Setenv("CONSUL_CLIENT_CERT", file)
	t.Setenv("CONSUL_CLIENT_KEY", file)
	var log bytes.Buffer
	c, err := settings.NewConsul(t.Context(), slog.New(slog.NewTextHandler(&log, nil)),
		prometheus.NewRegistry(), true)
	if err != nil {
		t.Fatal(err)
	}
	other, err := api.NewClient(c.Config())
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name    string
		left    time.Duration
		warning string
	}{
		{"second", 8 * time.Hour, ""},
		{"third", 4 * time.Hour, "expires soon"},
		{"fourth", -time.Hour, "has expired"},
	} {
		writeCertificate(t, file, step.name, step.left)
		log.Reset()
		c.Certificate.Check()
		if got := log.String(); strings.Contains(got, "WARN") != (step.warning != "") ||
			!strings.Contains(got, step.warning) {
			t.Errorf("with %v left, the log says %q, want the warning %q", step.left, got, step.warning)
		}
		for _, client := range []*api.Client{c.Client, other} {
			var shown struct{ Name string }
			if _, err := client.Raw().Query("/", &shown, nil); err != nil || shown.Name != step.name {
				t.Errorf("Consul sees the certificate %q (%v), want %q", shown.Name, err, step.name)
			}
		}
	}
}
