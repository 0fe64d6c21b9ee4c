package inprocess_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/fakeconsul"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Only the cluster's own Consul can say that a session has ended.
func TestForeignConsulFreesNoLock(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None}, func(t *testing.T, c *inprocess.Cluster) {
		agent := &movingAgent{}
		agent.consul.Store(c.Consul)
		agentAddr := c.Serve(t, "s1", agent)
		moveAgent := func(to *fakeconsul.Consul) {
			agent.consul.Store(to)
			for _, name := range []string{"n3", "g2"} { // their blocking queries end
				c.Cut(t, name, "s1")
				c.Heal(t, name, "s1")
			}
			agent.lookups.Store(0)
		}
		c.Start(t, "n1")
		c.Start(t, "n2")
		c.Start(t, "n3", "CONSUL_HTTP_ADDR="+agentAddr)
		c.Start(t, "g1")
		c.Start(t, "g2", "CONSUL_HTTP_ADDR="+agentAddr)
		c.WaitWhole(t)
		client, locks := c.ConsulClient(t, c.Address(t, "g1")), inprocess.NumberedKeys("locks/", 20, "held")
		holder := newSession(t, client, api.SessionBehaviorDelete)
		for key, value := range locks {
			if held, _, err := client.KV().Acquire(&api.KVPair{Key: key, Value: []byte(value), Session: holder}, nil); !held {
				t.Fatalf("%s isn't acquired: %v", key, err)
			}
		}
		contenders := map[string]string{"g1": newSession(t, client, api.SessionBehaviorRelease)}

		foreign := fakeconsul.New(t, c.DialContext)
		foreignClient := c.ConsulClient(t, c.Serve(t, "s2", foreign))
		moveAgent(foreign)
		if err := c.ConsulClient(t, inprocess.ConsulAddress).Agent().ServiceDeregister("ringkv-node-n3"); err != nil {
			t.Fatal(err)
		}
		// Each stand-in numbers its sessions from the same start, and the first two IDs are taken.
		for range 3 {
			id := newSession(t, foreignClient, api.SessionBehaviorRelease)
			if id != holder && id != contenders["g1"] {
				contenders["g2"], contenders["n3"] = id, id
			} else if _, err := foreignClient.Session().Destroy(id, nil); err != nil {
				t.Fatal(err)
			}
		}
		// n3 asks about the session in each round, and it is the first replica of some of the keys.
		load.Eventually(t, inprocess.Patience, "n3 has asked the other Consul three times", func() error {
			if n := agent.lookups.Load(); n < 3 {
				return fmt.Errorf("%d lookups", n)
			}
			return nil
		})
		c.ExpectKeys(t, "g1", "locks/", locks)
		for name, session := range contenders {
			kv := c.ConsulClient(t, c.Address(t, name)).KV()
			for key := range locks {
				if held, _, _ := kv.Acquire(&api.KVPair{Key: key, Session: session}, nil); held {
					t.Errorf("a second session has acquired %s at %s", key, name)
				}
			}
		}
		c.ExpectKeys(t, "g1", "locks/", locks)

		moveAgent(c.Consul)
		c.Consul.Empty()
		c.WatchFolder(t, "g1", "locks/").Await(t, inprocess.Keys{})
		next := &api.KVPair{Key: "locks/0", Session: newSession(t, client, api.SessionBehaviorRelease)}
		load.Eventually(t, inprocess.Patience, "the lock delay ends", func() error {
			held, _, err := client.KV().Acquire(next, nil)
			if err != nil {
				t.Fatal(err)
			} else if !held {
				return fmt.Errorf("%s isn't free", next.Key)
			}
			return nil
		})
	})
}

// newSession returns a session without checks, and with the shortest lock delay.
func newSession(t *testing.T, client *api.Client, behavior string) string {
	t.Helper()
	id, _, err := client.Session().CreateNoChecks(
		&api.SessionEntry{Behavior: behavior, LockDelay: time.Millisecond}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// A movingAgent stands for a Consul agent, which can be made part of another Consul.
type movingAgent struct {
	consul  atomic.Pointer[fakeconsul.Consul]
	lookups atomic.Int64 // of single sessions
}

func (a *movingAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.HasPrefix(r.URL.Path, "/v1/session/info/") {
		a.lookups.Add(1)
	}
	a.consul.Load().ServeHTTP(w, r)
}

// The first lock and the first transaction of a cluster need no more nodes than later ones do.
func TestFirstLockWithANodeDown(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for name, first := range map[string]func(session string) (path, body string){
		"lock": func(session string) (string, string) { return "/v1/kv/first?acquire=" + session, "held" },
		"transaction": func(string) (string, string) {
			return "/v1/txn", `[{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"b"}}]`
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
				path, body := first(newSession(t, c.ConsulClient(t, inprocess.ConsulAddress), api.SessionBehaviorRelease))
				c.Stop(t, "n3") // it takes its registration along, which names its wire version
				c.Restart(t, "g1")
				c.WaitRing(t, "n1", "n2")
				r := c.Client.Do(t.Context(), "PUT", c.Address(t, "g1"), path, &body)
				if r.Status != 200 || strings.TrimSpace(r.Text) == "false" {
					t.Errorf("PUT %s = %v", path, r)
				}
			})
		})
	}
}
