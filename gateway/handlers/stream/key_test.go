package stream

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/coordinator"
	"ringkv/integration/harness/clustertest"
)

func TestAStreamOfOneKey(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		g.put("app/a/b", "1")
		c := g.watch("app/a?single").want("reset")
		g.put("app/a", "1")
		if c.want("app/a=1"); c.End.Keys != 1 || time.Since(c.End.Time) > time.Second {
			t.Errorf("at %v, the end line is %+v", time.Now(), c.End)
		}
		time.Sleep(time.Second)
		var reads atomic.Int64
		g.Before(func(_ clustertest.Op, key string) error {
			if strings.HasPrefix("app/a", key) {
				reads.Add(1)
			}
			return nil
		})
		for range 10 {
			g.put("app/ab", "1")
			time.Sleep(time.Second)
		}
		began := time.Now()
		if c.want(""); reads.Load() != 1 || g.metric("ringkv_folder_cache_bytes") != 0 || time.Since(began) > 10*time.Second {
			t.Errorf("writes to a sibling and a heartbeat after %v take %d reads, and %d bytes of the cache",
				time.Since(began), reads.Load(), g.metric("ringkv_folder_cache_bytes"))
		}
		if synctest.Wait(); len(g.readers.Of("app/a")) != 1 || g.readers.Of("app/ab") != nil {
			t.Errorf("the key has the readers %v, and its sibling %v", g.readers.Of("app/a"), g.readers.Of("app/ab"))
		}
		g.Remove("app/a")
		c.want("-app/a")
		g.put("app/a", "2")
		c.want("app/a=2")
		if !c.resume(g, "app/a?single&once&snapshot&").want("").End.Snapshot {
			t.Error("the read of a key is not a snapshot")
		}
		g.put("app/a", "3")
		c.resume(g, "app/a?single&once&").want("reset app/a=3")
		g.Remove("app/a")
		c.resume(g, "app/a?single&once&").want("reset")
	})
}

func TestErrorsEndTheStreamOfAKey(t *testing.T) {
	for text, fault := range map[string]func(*gateway, *acltest.Consul){
		"forbidden":  func(_ *gateway, consul *acltest.Consul) { consul.Grant("t", acltest.Rules{"b": consulacl.Read}) },
		"have moved": func(g *gateway, _ *acltest.Consul) { g.turn.Add(1) },
		"quorum_unavailable": func(g *gateway, _ *acltest.Consul) {
			g.Before(func(clustertest.Op, string) error {
				return &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true}
			})
		},
	} {
		run(t, func(t *testing.T, g *gateway) {
			consul := acltest.NewConsul(map[string]acltest.Rules{"t": {"a/k": consulacl.Read}})
			g.router.Access = acltest.Start(t, "none", consul)
			g.put("a/k", "v")
			g.watch("a/other?single&token=t").wantRefusal(403, "key:read")
			c := g.watch("a/k?single&token=t").want("reset a/k=v")
			fault(g, consul)
			c.wantEnd(text)
		})
	}
}

func TestBrowsersAreToldWhatToUse(t *testing.T) {
	run(t, func(t *testing.T, g *gateway) {
		for _, header := range []string{"Accept: text/event-stream", "Sec-Fetch-Mode: navigate", "Upgrade-Insecure-Requests: 1"} {
			(&client{t: t}).send(g, "GET /watch/a/ HTTP/1.1\r\n"+header).wantRefusal(400, "EventSource")
		}
		(&client{t: t}).send(g, "GET /watch/a/ HTTP/1.1\r\nSec-Fetch-Mode: cors").want("reset")
		(&client{t: t}).send(g, "GET /watch/a/?once HTTP/1.1\r\nSec-Fetch-Mode: navigate").want("reset")
	})
}
