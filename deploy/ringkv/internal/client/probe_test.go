package client

import (
	"net/url"
	"testing"
)

func TestOnlyAnAgentOnThisMachineMayBeDown(t *testing.T) {
	for host, want := range map[string]bool{"localhost:8500": true, "127.0.0.1:8501": true, "[::1]:8500": true,
		"localhost:8080": false, "kv.example.com:8500": false, "203.0.113.7:8500": false} {
		if got := (Defaults{AgentPorts: []string{"8500", "8501"}}).isLocalAgent(&url.URL{Host: host}); got != want {
			t.Errorf("isLocalAgent(%s) = %v, want %v", host, got, want)
		}
	}
}
