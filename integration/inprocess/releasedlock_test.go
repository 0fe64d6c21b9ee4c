//go:build !smallring

package inprocess_test

import (
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/inprocess"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// A node of release 0.11 ran as a process, with Consul:
//
//	app/config gets two values ─► a transaction ─► a session acquires locks/held ─► backups, which package deploy/ringkv
//	restores ─► SIGTERM
//
// The archive has the same kinds of files as that of 0.7. Never replace it.
var locked011 = release{archive: "testdata/a0ec7cda-locked.zip", replicas: 1, nodes: []string{"n1"}}

func TestAHeldLockOfARelease(t *testing.T) {
	withReleased(t, locked011, func(t *testing.T, c *releasedCluster) {
		const key = "locks/held"
		c.withStore("n1", jsonstore.Options{History: 7 * 24 * time.Hour, HistoryBytes: baseHistoryBytes},
			func(s *jsonstore.Store, _ datadir.Identity) {
				if rec, _, err := s.Get(key); err != nil || rec.Holder() == "" || rec.Holder() != c.expected.Session {
					t.Errorf("%s is %+v (%v), want the holder %s", key, rec, err, c.expected.Session)
				}
			})
		c.startAll()
		c.ExpectKeys(t, "g1", "accounts/", inprocess.Keys{"accounts/a": "1", "accounts/b": "2"})
		c.expectHistory()

		// This Consul doesn't know the session, so the node has to find the lock, and free it.
		time.Sleep(time.Minute)
		client := c.ConsulClient(t, c.Address(t, "g1"))
		if pair, _, err := client.KV().Get(key, nil); pair == nil || pair.Session != "" || string(pair.Value) != "leader" {
			t.Fatalf("after the end of its session, %s is %+v (%v)", key, pair, err)
		}
		session, _, err := client.Session().CreateNoChecks(nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if held, _, err := client.KV().Acquire(&api.KVPair{Key: key, Session: session}, nil); !held {
			t.Fatalf("another session can't acquire %s (%v)", key, err)
		}
		if pair, _, err := client.KV().Get(key, nil); pair == nil || pair.LockIndex != 2 {
			t.Errorf("%s is %+v (%v), want its second holder", key, pair, err)
		}
	})
}
