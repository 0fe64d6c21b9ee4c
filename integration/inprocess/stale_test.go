package inprocess_test

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// twoRounds is long enough for two rounds of anti-entropy.
const twoRounds = time.Minute

// A staleList is the answer to ?recurse&stale.
type staleList struct {
	keys inprocess.Keys
	meta *api.QueryMeta
	err  error
	took time.Duration
}

func listStale(t *testing.T, c *inprocess.Cluster, gateway string, o api.QueryOptions) staleList {
	o.AllowStale = true
	began, l := time.Now(), staleList{keys: inprocess.Keys{}}
	var pairs api.KVPairs
	pairs, l.meta, l.err = c.ConsulClient(t, c.Address(t, gateway)).KV().List("app/", &o)
	for _, pair := range pairs {
		l.keys[pair.Key] = string(pair.Value)
	}
	l.took = time.Since(began)
	return l
}

func (l staleList) expect(t *testing.T, want inprocess.Keys, fromQuorum bool) staleList {
	t.Helper()
	if err := cmp.Or(l.err, want.Differences(l.keys)); err != nil || len(l.keys) != len(want) {
		t.Fatalf("?stale lists %d of %d keys: %.500v", len(l.keys), len(want), err)
	}
	if l.meta.KnownLeader != fromQuorum || (l.meta.LastContact == 0) != fromQuorum {
		t.Fatalf("the headers say %+v, want a quorum: %v", l.meta, fromQuorum)
	}
	return l
}

func (l staleList) expectRefusal(t *testing.T) {
	t.Helper()
	if l.err == nil || !strings.Contains(l.err.Error(), "500 (no quorum, and no replica is left") {
		t.Fatalf("?stale lists %d keys, %v, want a 500 that names the cause", len(l.keys), l.err)
	}
}

// getAt returns the status, the headers and the body of a GET.
func getAt(t *testing.T, c *inprocess.Cluster, gateway, path string) (int, http.Header, string) {
	client := http.Client{Transport: &http.Transport{DialContext: c.DialContext, DisableKeepAlives: true}}
	resp, err := client.Get("http://" + c.Address(t, gateway) + path)
	if err != nil {
		return 0, nil, err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, nil, err.Error()
	}
	return resp.StatusCode, resp.Header, string(body)
}

// expectEachKey reads each key with ?stale by both APIs, and as many keys that don't exist.
func expectEachKey(t *testing.T, c *inprocess.Cluster, want inprocess.Keys) {
	t.Helper()
	var reads sync.WaitGroup
	for _, route := range []string{"/v1/kv/", "/kv/"} {
		for key, value := range want {
			reads.Go(func() {
				if status, _, got := getAt(t, c, "g1", route+key+"?stale&raw"); status != 200 || got != value {
					t.Errorf("GET %s%s?stale = %d %.300q", route, key, status, got)
				}
				if status, _, got := getAt(t, c, "g1", route+key+"-none?stale"); status != 404 {
					t.Errorf("GET %s%s-none?stale = %d %.300q", route, key, status, got)
				}
			})
		}
		reads.Wait()
	}
}

// storeFolder stores small, empty and large values, deletes some keys, and waits until the nodes have proofs.
func storeFolder(t *testing.T, c *inprocess.Cluster, small int) inprocess.Keys {
	keys := inprocess.NumberedKeys("app/", small, "value")
	maps.Copy(keys, inprocess.NumberedKeys("app/empty/", 10, ""))
	maps.Copy(keys, inprocess.NumberedKeys("app/large/", 3, strings.Repeat("v", 300<<10)))
	c.Store(t, "g1", keys)
	for i := range 10 {
		delete(keys, fmt.Sprint("app/", i))
		if r := c.Client.Delete(t.Context(), c.Address(t, "g1"), fmt.Sprint("app/", i)); r.Status != 200 {
			t.Fatal(r)
		}
	}
	time.Sleep(twoRounds)
	return keys
}

func TestStaleReadsWhileTwoOfSixNodesAreDead(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: 6}, func(t *testing.T, c *inprocess.Cluster) {
		keys := storeFolder(t, c, 60)
		const requests = "ringkv_wire_server_requests_total"
		sent := sumOfMetric(t, c, requests, c.Nodes()...)
		if status, _, _ := getAt(t, c, "g1", "/v1/kv/app/1?recurse&stale"); status != 200 {
			t.Errorf("a list gets %d", status)
		}
		if sent = sumOfMetric(t, c, requests, c.Nodes()...) - sent; sent > 1.2*6 {
			t.Errorf("with all six nodes up, a list with ?stale takes %v messages", sent)
		}
		well := listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true)

		c.Kill(t, "n5", "n6")
		check := func() {
			t.Helper()
			l := listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, false)
			if l.meta.LastIndex != well.meta.LastIndex {
				t.Errorf("the index has gone from %d to %d", well.meta.LastIndex, l.meta.LastIndex)
			}
			expectEachKey(t, c, keys)
		}
		check()
		generation := c.Generation(t)
		load.Eventually(t, inprocess.Patience, "the dead nodes are evicted", func() error {
			if time.Sleep(2 * time.Second); c.Generation(t) == generation {
				return fmt.Errorf("generation %d", generation)
			}
			return nil
		})
		check()
	})
}

func TestStaleReadsFromOneOfThreeNodes(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		keys := storeFolder(t, c, 20)
		const shallow = "/v1/kv/app/?keys&separator=/&max_stale=1h"
		_, namesHeader, names := getAt(t, c, "g1", shallow)

		// A stall that ends while the request is held is no outage.
		reconnect2, reconnect3 := c.Isolate(t, "n2"), c.Isolate(t, "n3")
		time.AfterFunc(time.Second, func() { reconnect2(); reconnect3() })
		listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true)
		time.Sleep(twoRounds)

		listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true)
		well := listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true) // the folder is cached now
		c.Kill(t, "n2")
		reconnect3 = c.Isolate(t, "n3")
		began := time.Now()
		var other sync.WaitGroup
		var failed time.Duration
		other.Go(func() {
			if status, _, body := getAt(t, c, "g1", "/v1/kv/app/?recurse"); status != 500 {
				t.Errorf("a list without ?stale gets %d %.200s", status, body)
			}
			failed = time.Since(began)
		})
		time.Sleep(time.Second)
		first := listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, false)
		if other.Wait(); first.took < failed*9/10 || first.took > failed*3/2 {
			t.Errorf("behind a list that is held for %v, the first with ?stale takes %v", failed, first.took)
		}
		later := listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, false)
		if later.took > failed/5 {
			t.Errorf("a later list with ?stale takes %v, and one that fails %v", later.took, failed)
		}
		outage := time.Since(began)
		if later.meta.LastContact < outage-later.took || later.meta.LastContact > outage+twoRounds/2 {
			t.Errorf("after %v of the outage, the last contact is %v ago", outage, later.meta.LastContact)
		}
		if n := sumOfMetric(t, c, "ringkv_coordinator_last_replica_reads_total", "g1"); n != 2 {
			t.Errorf("the metric counts %v of 2 answers", n)
		}
		_, header, got := getAt(t, c, "g1", shallow)
		if got != names || header.Get("Ringkv-Stale") != "true" || namesHeader.Get("Ringkv-Stale") != "" ||
			header.Get("X-Consul-Index") != namesHeader.Get("X-Consul-Index") {
			t.Errorf("%s was %s %v, and is %s %v", shallow, names, namesHeader, got, header)
		}
		expectEachKey(t, c, keys)
		for _, path := range []string{"/v1/kv/app/?recurse", "/v1/kv/app/10", "/kv/app/10", "/list/app/"} {
			if status, _, body := getAt(t, c, "g1", path); status < 500 {
				t.Errorf("after stale answers, %s gets %d %.200s", path, status, body)
			}
		}

		const wait = 30 * time.Second
		blocking := api.QueryOptions{WaitIndex: well.meta.LastIndex, WaitTime: wait}
		l := listStale(t, c, "g1", blocking).expect(t, keys, false)
		if l.meta.LastIndex != well.meta.LastIndex || l.took < wait || l.took > wait+2*httpapi.ConsulPatience {
			t.Errorf("a blocking query with index %d gets %d in %v", well.meta.LastIndex, l.meta.LastIndex, l.took)
		}
		kv := c.ConsulClient(t, c.Address(t, "g1")).KV()
		pair, meta, err := kv.Get("app/10", &api.QueryOptions{AllowStale: true})
		if err == nil {
			began, blocking.WaitIndex, blocking.AllowStale = time.Now(), meta.LastIndex, true
			pair, meta, err = kv.Get("app/10", &blocking)
		}
		if err != nil || pair == nil || meta.KnownLeader || time.Since(began) < wait {
			t.Errorf("a blocking query of a key gets %v, %+v, %v after %v", pair, meta, err, time.Since(began))
		}

		reconnect3()
		time.Sleep(5 * time.Second)
		keys["app/10"] = "new"
		c.Store(t, "g1", inprocess.Keys{"app/10": "new"})
		listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true)
	})
}

// Two of five replicas are no quorum. One comparison with the other survivor is no proof, either.
func TestStaleReadsFromTwoOfFiveReplicas(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: 5, Replicas: 5}, func(t *testing.T, c *inprocess.Cluster) {
		keys := storeFolder(t, c, 20)
		c.Kill(t, "n4", "n5")
		listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true)
		c.Kill(t, "n3")
		time.Sleep(twoRounds)
		if l := listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, false); l.meta.LastContact < twoRounds {
			t.Errorf("the last contact is %v ago, which is during the outage", l.meta.LastContact)
		}
		c.Restart(t, "n2")
		time.Sleep(10 * time.Second)
		listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, false)
	})
}

// In each case, n1 is the last node, and g1 can't know that it has all keys.
func TestALastNodeThatMayLackWritesAnswersNoStaleRead(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	missWrites := func(t *testing.T, c *inprocess.Cluster) {
		time.Sleep(10 * time.Second)
		c.Store(t, "g1", inprocess.Keys{"app/new": "missed"})
		c.Kill(t, "n2", "n3")
	}
	cases := map[string]func(*testing.T, *inprocess.Cluster){
		"frozen": func(t *testing.T, c *inprocess.Cluster) {
			defer c.Isolate(t, "n1")()
			missWrites(t, c)
		},
		"cut off, and passing its check in Consul": func(t *testing.T, c *inprocess.Cluster) {
			for _, other := range []string{"g1", "n2", "n3"} {
				c.Cut(t, other, "n1")
				c.Cut(t, "n1", other)
			}
			missWrites(t, c)
			c.Heal(t, "g1", "n1")
			c.Heal(t, "n1", "g1")
		},
		"restarted": func(t *testing.T, c *inprocess.Cluster) {
			c.Kill(t, "n2", "n3")
			c.Restart(t, "n1")
		},
		"gateway started during the outage": func(t *testing.T, c *inprocess.Cluster) {
			c.Kill(t, "n2", "n3")
			time.Sleep(time.Second)
			c.Restart(t, "g1")
		},
	}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
				c.Store(t, "g1", inprocess.Keys{"app/old": "value"})
				time.Sleep(twoRounds / 2)
				cases[name](t, c)
				time.Sleep(twoRounds / 2)
				listStale(t, c, "g1", api.QueryOptions{}).expectRefusal(t)
				if status, _, body := getAt(t, c, "g1", "/v1/kv/app/new?stale"); status != 500 {
					t.Errorf("a read of one key gets %d %s", status, body)
				}
			})
		})
	}
}

// Each gateway gets only one request after each event, so none of them relies on an earlier, patient client.
func TestTheFirstStaleReadOfAnOutageIsQuick(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	paths := []string{"/v1/kv/app/?recurse&stale", "/v1/kv/app/?keys&max_stale=1h", "/v1/kv/%s?stale", "/kv/%s?stale",
		"/as/web-1/v1/kv/%s?stale", "/as/web-1/v1/kv/app/?recurse&stale", "/v1/kv/app/?recurse&stale&per_page=5"}
	for name, tc := range map[string]struct {
		nodes int
		hang  bool
		after time.Duration
	}{
		"killed":  {3, false, 10 * time.Second},
		"hung":    {3, true, 10 * time.Second},
		"evicted": {5, true, 90 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, inprocess.Options{Nodes: tc.nodes, Gateways: len(paths)}, func(t *testing.T, c *inprocess.Cluster) {
				c.Store(t, "g1", inprocess.Keys{"app/key": "value"})
				var ring struct{ Owners []struct{ ID string } }
				if err := c.Client.Ask(t, c.Address(t, "g1"), "/ring/owners?key=app/key", &ring); err != nil {
					t.Fatal(err)
				}
				time.Sleep(twoRounds / 2)
				for _, owner := range ring.Owners[1:] {
					if tc.hang {
						c.Isolate(t, owner.ID)
					}
					c.Kill(t, owner.ID)
				}
				expectAnswers := func(when string) {
					for i, path := range paths {
						began, gateway := time.Now(), c.Gateways()[i]
						status, header, body := getAt(t, c, gateway, strings.ReplaceAll(path, "%s", "app/key"))
						if took := time.Since(began); status != 200 || header.Get("Ringkv-Stale") == "" || took > time.Second {
							t.Errorf("%s, %s gets %d %.200s in %v", when, path, status, body, took)
						}
						if status, _, body := getAt(t, c, gateway, "/readyz"); status != 200 {
							t.Errorf("%s, /readyz gets %d %s", when, status, body)
						}
					}
				}
				time.Sleep(tc.after)
				began := time.Now()
				if status, _, _ := getAt(t, c, ring.Owners[0].ID, paths[0]); status != 200 || time.Since(began) > time.Second {
					t.Errorf("the last replica itself answers %d in %v", status, time.Since(began))
				}
				expectAnswers("at first")
				for range 2 {
					time.Sleep(time.Minute)
					resume := c.Isolate(t, ring.Owners[0].ID)
					time.Sleep(4 * time.Second)
					resume()
					time.Sleep(time.Second)
					expectAnswers("after a pause of the last replica")
				}
			})
		})
	}
}

// Two dead nodes were a majority of an earlier replica set, whose handoff has ended in time.
func TestStaleReadsOutlastAStallAfterTwoEvictions(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	o := inprocess.Options{Nodes: 5, NodeArgs: []string{"-rebalance-after", "5s"}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		keys := storeFolder(t, c, 20)
		for _, id := range []string{"n4", "n5"} {
			c.Kill(t, id)
			time.Sleep(twoRounds / 2)
		}
		listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true)
		reconnect2, reconnect3 := c.Isolate(t, "n2"), c.Isolate(t, "n3")
		time.AfterFunc(4*time.Second, func() { reconnect2(); reconnect3() })
		listStale(t, c, "g1", api.QueryOptions{}).expect(t, keys, true)
	})
}
