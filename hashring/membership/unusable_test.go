package membership

import (
	"crypto/tls"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

// A program that has never heard from Consul names the error, and the setting that helps.
func TestWaitsSaysWhyConsulIsUnusable(t *testing.T) {
	start := func(clients tls.ClientAuthType) *httptest.Server {
		agent := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "No cluster leader", http.StatusInternalServerError)
		}))
		// With TLS 1.3, a client without a certificate may see a broken connection before the alert.
		agent.TLS = &tls.Config{ClientAuth: clients, MaxVersion: tls.VersionTLS12}
		agent.Config.ErrorLog = log.New(io.Discard, "", 0)
		agent.StartTLS()
		t.Cleanup(agent.Close)
		return agent
	}
	agent, strict := start(tls.NoClientCert), start(tls.RequireAnyClientCert)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: agent.Certificate().Raw})
	for name, c := range map[string]struct {
		address       string
		tls           api.TLSConfig
		advice, cause string
	}{
		"an unknown CA": {agent.URL, api.TLSConfig{}, "CONSUL_CACERT", "x509: "},
		"another name": {agent.URL, api.TLSConfig{CAPem: ca, Address: "other.test"},
			"CONSUL_TLS_SERVER_NAME", "not other.test"},
		"no client certificate": {strict.URL, api.TLSConfig{CAPem: ca}, "CONSUL_CLIENT_CERT", "remote error: tls"},
		"plain HTTP": {agent.Listener.Addr().String(), api.TLSConfig{},
			"CONSUL_HTTP_ADDR", "HTTP request to an HTTPS server"},
		"no leader": {agent.URL, api.TLSConfig{CAPem: ca}, "servers", "No cluster leader"},
	} {
		t.Run(name, func(t *testing.T) {
			client, err := api.NewClient(&api.Config{Address: c.address, TLSConfig: c.tls})
			if err != nil {
				t.Fatal(err)
			}
			o := quiet()
			o.Service, o.Replicas = "ringkv-node", 3
			s, err := FromConsul(client, o)
			if err != nil {
				t.Fatal(err)
			}
			run(t, s.Run)
			consultest.Await(t, "Consul was asked", func() bool { return s.Trouble() != nil })
			if got := s.Waits(); !strings.Contains(got, c.advice) || !strings.Contains(got, c.cause) {
				t.Errorf("Waits = %q, want %q and %q in it", got, c.advice, c.cause)
			}
		})
	}
}
