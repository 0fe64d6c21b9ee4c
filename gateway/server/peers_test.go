package server

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/program/settings"
)

func TestAGatewayThatHasEndedIsNotAsked(t *testing.T) {
	entry := func(id, httpStatus, ttlStatus, ttlOutput string) api.ServiceEntry {
		return api.ServiceEntry{Service: &api.AgentService{ID: id}, Checks: api.HealthChecks{
			{CheckID: id + ":http", Status: httpStatus}, {CheckID: id + ":ttl", Status: ttlStatus, Output: ttlOutput}}}
	}
	const passing, critical = api.HealthPassing, api.HealthCritical
	consul := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode([]api.ServiceEntry{
			entry("killed", critical, critical, "TTL expired"),
			entry("stopped", passing, critical, "The process has ended."),
			entry("overloaded", critical, passing, ""),
			entry("moved", critical, critical, "TTL expired"), // with its former agent
			entry("moved", passing, passing, ""),
		})
	}))
	defer consul.Close()
	client, err := api.NewClient(&api.Config{Address: consul.URL})
	if err != nil {
		t.Fatal(err)
	}
	g := newLoadedGateway(t, "gw-1", config{})
	g.Consul = &settings.Consul{Client: client}
	asked, silent := askPeers(t.Context(), g.gateway, false,
		func(_ context.Context, peer *api.AgentService) (string, error) { return peer.ID, nil })
	slices.Sort(asked)
	if want := []string{"moved", "overloaded"}; !slices.Equal(asked, want) || len(silent) > 0 {
		t.Errorf("askPeers asks %q and misses %q, want it to ask %q", asked, silent, want)
	}
}
