//go:build unix

package main

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/keyfile"
)

func TestMain(m *testing.M) { clitest.Main(m, start) }

// newGateway returns a server whose export has its name, and the credentials that it got.
func newGateway(t *testing.T, name string) *httptest.Server {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, password, _ := r.BasicAuth()
		switch r.URL.Path {
		case "/status":
			_, _ = io.WriteString(w, `{"uptime_seconds":1}`)
		case "/export":
			_, _ = fmt.Fprintf(w, "%q\n", name+" "+r.Header.Get("X-Consul-Token")+password)
		}
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	t.Cleanup(s.Close)
	return s
}

func TestConsulsVariables(t *testing.T) {
	usual, other := newGateway(t, "default"), newGateway(t, "other")
	secure, mutual, dead := newGateway(t, "secure"), newGateway(t, "mutual"), newGateway(t, "")
	usual.Start()
	other.Start()
	secure.StartTLS()
	mutual.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}
	mutual.StartTLS()
	notFound := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'", 404)
	})
	oldAgent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/") {
			w.Header().Set("X-Consul-Default-Acl-Policy", "allow")
		} else {
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer oldAgent.Close()
	// The proxies have Consul's ports, as after a load balancer was pointed at gateways.
	proxies := map[string]*httptest.Server{"NOROUTE": httptest.NewServer(http.NotFoundHandler())}
	for name, status := range map[string]int{"BARE404": 404, "NOSERVER": 503} {
		proxies[name] = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
		}))
	}
	agent := httptest.NewServer(notFound)
	defer agent.Close()
	secureAgent := httptest.NewTLSServer(notFound)
	defer secureAgent.Close()
	dead.Config.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		panic(http.ErrAbortHandler)
	})
	dead.Start()
	deadAgent := httptest.NewServer(dead.Config.Handler)
	defer deadAgent.Close()
	defaults := client.Defaults{Gateway: usual.Listener.Addr().String(),
		AgentPorts: []string{deadAgent.URL[strings.LastIndex(deadAgent.URL, ":")+1:]}}

	dir, empty := t.TempDir(), filepath.Join(t.TempDir(), "empty")
	ca := filepath.Join(dir, "ca.pem")
	for file, text := range map[string][]byte{empty: nil,
		ca: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})} {
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	names := map[string]string{"CA": ca, "DIR": dir, "EMPTY": empty}
	for name, s := range map[string]*httptest.Server{"USUAL": usual, "OTHER": other, "SECURE": secure,
		"MUTUAL": mutual, "DEAD": dead, "AGENT": agent, "SECUREAGENT": secureAgent,
		"DEADAGENT": deadAgent, "OLDAGENT": oldAgent} {
		names[name] = s.Listener.Addr().String()
	}
	for name, s := range proxies {
		defer s.Close()
		names[name] = s.Listener.Addr().String()
		defaults.AgentPorts = append(defaults.AgentPorts, s.URL[strings.LastIndex(s.URL, ":")+1:])
	}
	const ssl = "CONSUL_HTTP_SSL=true "
	const trusted = "RINGKV_GATEWAY=https://$SECURE CONSUL_CACERT=$CA "
	for _, tt := range []struct{ env, out, err string }{
		{env: "", out: "default"},
		{env: "CONSUL_HTTP_ADDR=$OTHER", out: "other"},
		{env: "CONSUL_HTTP_ADDR=http://$OTHER/", out: "other"},
		{env: "CONSUL_HTTP_ADDR=http://$OTHER/at/1798121100", out: "other"},
		{env: "CONSUL_HTTP_ADDR=$OTHER RINGKV_GATEWAY=$USUAL", out: "default"},
		{env: "CONSUL_HTTP_ADDR=$AGENT", out: "default"},
		{env: "CONSUL_HTTP_ADDR=unix://$DIR/none", out: "default"},
		{env: ssl + "CONSUL_HTTP_ADDR=$SECUREAGENT CONSUL_CACERT=$CA", out: "default"},
		{env: "CONSUL_HTTP_ADDR=$DEADAGENT", out: "default"},
		{env: "CONSUL_HTTP_ADDR=$DEAD", err: "(from CONSUL_HTTP_ADDR): start it"},
		{env: "CONSUL_HTTP_ADDR=$OLDAGENT", out: "default"},
		{env: "CONSUL_HTTP_ADDR=$NOROUTE", err: "a proxy without a healthy gateway"},
		{env: "CONSUL_HTTP_ADDR=$BARE404", err: "a proxy without a healthy gateway"},
		{env: "CONSUL_HTTP_ADDR=$NOSERVER", err: "the proxy at"},

		{env: ssl + "CONSUL_HTTP_ADDR=$SECURE CONSUL_CACERT=$CA", out: "secure"},
		{env: ssl + "RINGKV_GATEWAY=$SECURE CONSUL_CAPATH=$DIR", out: "secure"},
		{env: ssl + "RINGKV_GATEWAY=$SECURE CONSUL_HTTP_SSL_VERIFY=false", out: "secure"},
		{env: ssl + "RINGKV_GATEWAY=$OTHER", err: "doesn't speak TLS"},
		{env: ssl + "RINGKV_GATEWAY=http://$OTHER", err: "doesn't speak TLS"},
		{env: "CONSUL_HTTP_SSL=yes RINGKV_GATEWAY=$OTHER", err: "want true or false"},
		{env: trusted + "CONSUL_TLS_SERVER_NAME=example.com", out: "secure"},
		{env: trusted + "CONSUL_TLS_SERVER_NAME=server.dc1.consul", err: "is for another name"},
		{env: trusted + "CONSUL_CLIENT_CERT=$EMPTY", err: "CONSUL_CLIENT_KEY"},
		{env: "RINGKV_GATEWAY=https://$MUTUAL CONSUL_CACERT=$CA", err: "client certificate"},
		{env: "CONSUL_CLIENT_CERT=$EMPTY", out: "default"},

		{env: "CONSUL_HTTP_AUTH=user:pass", out: "default pass"},
		{env: "CONSUL_HTTP_TOKEN=token CONSUL_HTTP_TOKEN_FILE=$EMPTY", out: "default token"},
	} {
		t.Run(tt.env, func(t *testing.T) {
			for variable := range strings.FieldsSeq(tt.env) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, os.Expand(value, func(name string) string { return names[name] }))
			}
			var stdout, stderr strings.Builder
			p := cli.ThisProcess(version)
			p.Defaults = defaults
			status := clitest.ExitStatus(t.Context(), p, []string{"export"}, &stdout, &stderr)
			out, errs := stdout.String(), stderr.String()
			if tt.err != "" {
				out = strings.TrimSuffix(out, keyfile.IncompleteLine)
			}
			if strings.Trim(out, "\" \n") != tt.out || (status == 0) != (tt.err == "") ||
				!strings.Contains(errs, tt.err) {
				t.Errorf("exit status %d, %s%s, want %s%s", status, out, errs, tt.out, tt.err)
			}
		})
	}
}
