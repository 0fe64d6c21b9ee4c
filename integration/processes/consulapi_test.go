//go:build integration && linux

package processes

import (
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

// keysAt returns a client of the KV API of a node or gateway.
func (c *Cluster) keysAt(t *testing.T, name string) *api.KV {
	t.Helper()
	client := apiAt(t, c.Address(t, name))
	if c.clientToken != "" {
		client.AddHeader("X-Consul-Token", c.clientToken)
	}
	return client.KV()
}

func apiAt(t *testing.T, addr string) *api.Client {
	t.Helper()
	config := api.DefaultConfig()
	config.Address = addr
	client, err := api.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(config.Transport.CloseIdleConnections)
	return client
}

// lastingSession returns a session that has no TTL and no checks, and a short lock delay.
func (c *Cluster) lastingSession(t *testing.T) string {
	t.Helper()
	id, _, err := c.Consul.Client.Session().CreateNoChecks(&api.SessionEntry{LockDelay: time.Millisecond}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return id
}
