package consulacl_test

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
)

func TestDescribe(t *testing.T) {
	// The token is the status of the response. Any other request gets the agent's own token.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status, err := strconv.Atoi(r.Header.Get("X-Consul-Token")); err == nil {
			w.WriteHeader(status)
		}
		_, _ = io.WriteString(w, `{"AccessorID":"id","Description":"bot"}`)
	}))
	defer server.Close()
	config := api.DefaultConfig()
	config.Address = server.URL
	consul, err := consulacl.NewConsul(config, func() string { return config.Token })
	if err != nil {
		t.Fatal(err)
	}
	control := consulacl.New(consulacl.Options{Consul: consul, Log: slog.New(slog.DiscardHandler),
		Metrics: prometheus.NewRegistry()})
	for token, want := range map[string]string{"200": "idbot", "401": "", "403": "", "429": "retry",
		"500": "retry", "": "", " ": "", "a\x00b": ""} {
		accessor, got, err := control.Describe(t.Context(), token)
		if got = accessor + got; err != nil {
			got = "retry"
		}
		if got != want {
			t.Errorf("token %q: %q, %v, want %q", token, got, err, want)
		}
	}
}
