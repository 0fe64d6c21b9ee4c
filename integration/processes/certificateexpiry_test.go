//go:build integration && linux

package processes

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// writeChain writes a key and a chain with these expiry times into one file. Each certificate lasts for a year.
func writeChain(t *testing.T, file string, expiries ...time.Time) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	for _, expires := range expiries {
		about := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: expires.AddDate(-1, 0, 0), NotAfter: expires}
		if der, err = x509.CreateCertificate(rand.Reader, about, about, key.Public(), key); err != nil {
			t.Fatal(err)
		}
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// A gateway without a certificate names the node and the other gateway whose certificates expire.
func TestExpiringCertificatesAreReported(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	ofNode, ofGateway := filepath.Join(t.TempDir(), "node.pem"), filepath.Join(t.TempDir(), "gateway.pem")
	past, soon, late := time.Now().AddDate(0, 0, -1), time.Now().AddDate(0, 0, 20), time.Now().AddDate(0, 0, 300)
	writeChain(t, ofNode, late, soon)
	writeChain(t, ofGateway, past)
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, GatewayEnv: []string{"RINGKV_TRUST=loopback"},
		NodeEnv: []string{"RINGKV_TRUST=loopback", "CONSUL_CLIENT_CERT=" + ofNode, "CONSUL_CLIENT_KEY=" + ofNode}})
	c.Start(t, "g2", "RINGKV_TLS_CERT_FILE="+ofGateway, "RINGKV_TLS_KEY_FILE="+ofGateway)
	c.WaitWhole(t)

	awaitMetrics := func(name, use string, expires time.Time, expiring int) {
		t.Helper()
		want := []string{fmt.Sprintf("ringkv_certificate_expiring{use=%q} %d\n", use, expiring),
			fmt.Sprintf("ringkv_certificate_expiry_timestamp_seconds{use=%q} %s\n", use,
				strconv.FormatFloat(float64(expires.Unix()), 'g', -1, 64))}
		load.Eventually(t, patience, name+" exports the expiry time", func() error {
			text := c.ask(t, c.Address(t, name), "", "GET /metrics").Text
			if !strings.Contains(text, want[0]) || !strings.Contains(text, want[1]) {
				return fmt.Errorf("one of %q is missing", want)
			}
			return nil
		})
	}
	awaitTodos := func(gateway string, want ...string) {
		t.Helper()
		load.Eventually(t, patience, fmt.Sprintf("the status of %s has %q", gateway, want), func() error {
			var s diagnosis.Status
			if err := c.client.Ask(t, c.Address(t, gateway), "/cluster", &s); err != nil {
				return err
			}
			text := s.Text()
			matches := s.State == diagnosis.Well && strings.Count(text, "certificate of") == len(want)
			for _, line := range want {
				matches = matches && strings.Contains(text, line)
			}
			if !matches {
				return fmt.Errorf("it says:\n%s", text)
			}
			return nil
		})
	}
	awaitMetrics("n1", "consul", soon, 1)
	awaitMetrics("g2", "https", past, 1)
	for _, gateway := range c.Gateways() {
		awaitTodos(gateway, "chain of the Consul client certificate of node n1 expires on "+soon.UTC().Format(time.DateOnly),
			c.Address(t, "g2")[len("127.0.0.1:"):]+" expired on "+past.UTC().Format(time.DateOnly))
	}
	c.expect(t, c.Address(t, "g2"), question{request: "GET /readyz", status: 200})

	writeChain(t, ofNode, late, late)
	writeChain(t, ofGateway, late)
	awaitMetrics("n1", "consul", late, 0)
	awaitMetrics("g2", "https", late, 0)
	awaitTodos("g2")
}
