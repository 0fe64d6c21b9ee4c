package inprocess_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const apart = 40 * time.Millisecond

// A region is a cluster with a gateway in each of three zones.
type region struct {
	*inprocess.Cluster
	t  *testing.T
	kv [3]*api.KV // by zone
}

func withRegion(t *testing.T, nodes int, zones *inprocess.Zones, body func(r region)) {
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: nodes, Gateways: 3, Zones: zones}, func(t *testing.T, c *inprocess.Cluster) {
		body(newRegion(t, c))
	})
}

func newRegion(t *testing.T, c *inprocess.Cluster) region {
	r := region{Cluster: c, t: t}
	for i, name := range c.Gateways() {
		r.kv[i] = c.ConsulClient(t, c.Address(t, name)).KV()
	}
	time.Sleep(10 * time.Second) // until all have connected, and checked their clocks
	return r
}

// do sends a request to the gateway of zone a, and returns how long it takes.
func (r region) do(method, path, body string) time.Duration {
	r.t.Helper()
	began := time.Now()
	if got := r.Client.Do(r.t.Context(), method, r.Address(r.t, "g1"), path, &body); got.Status != 200 || got.Text == "false" {
		r.t.Errorf("%s %s = %.300v", method, path, got)
	}
	return time.Since(began)
}

func (r region) fill(folder string, keys int) {
	var writers sync.WaitGroup
	for first := range 50 {
		writers.Go(func() {
			for i := first; i < keys; i += 50 {
				r.do("PUT", fmt.Sprint("/kv/", folder, i), strings.Repeat("v", 100))
			}
		})
	}
	writers.Wait()
}

// Each try follows a pause. One that meets the cluster's own traffic between the zones is repeated.
func TestRoundTripsAndBytesBetweenZones(t *testing.T) {
	tier.CI(t)
	type step = func(r region, name string)
	request := func(method, path, body string) step {
		return func(r region, name string) {
			r.do(method, strings.ReplaceAll(path, "NAME", name), strings.ReplaceAll(body, "NAME", name))
		}
	}
	transaction := func(keys int) step {
		var ops []string
		for i := range keys {
			ops = append(ops, fmt.Sprintf(`{"KV":{"Verb":"set","Key":"NAME/%d","Value":"dg=="}}`, i))
		}
		return request("PUT", "/v1/txn", "["+strings.Join(ops, ",")+"]")
	}
	large, small := request("PUT", "/kv/NAME", strings.Repeat("v", 100_000)), request("PUT", "/kv/NAME", "v")
	folder, list := func(r region, name string) { r.fill(name+"/", 1000) }, request("GET", "/v1/kv/NAME/?recurse", "")
	operations := []struct {
		name         string
		before, step step
		trips, kB    int
		isLong       bool
	}{
		{"GET of 100 kB", large, request("GET", "/kv/NAME", ""), 1, 1, false},
		{"GET ?stale", large, request("GET", "/kv/NAME?stale", ""), 0, 0, false},
		{"PUT /kv/", large, small, 2, 2, false},
		{"PUT /v1/kv/", large, request("PUT", "/v1/kv/NAME", "w"), 2, 2, false},
		{"?cas", small, request("PUT", "/v1/kv/NAME/new?cas=0", "w"), 2, 2, false},
		{"DELETE", small, request("DELETE", "/v1/kv/NAME", ""), 2, 2, false},
		{"transaction of 10", small, transaction(10), 3, 15, false},
		{"transaction of 64", small, transaction(64), 3, 90, false},
		{"first list of 1,000", folder, list, 1, 60, true},
		{"DELETE ?recurse of 1,000", folder, request("DELETE", "/v1/kv/NAME/?recurse", ""), 2, 5, true},
	}
	isThorough := tier.UnderRace(false, tier.IncludesVerify())
	for _, setup := range []struct {
		nodes int
		apart time.Duration
	}{{3, apart}, {6, apart}, {3, 150 * time.Millisecond}, {3, time.Millisecond}} {
		t.Run(fmt.Sprint(setup.nodes, " nodes, ", setup.apart), func(t *testing.T) {
			withRegion(t, setup.nodes, inprocess.Apart(setup.apart), func(r region) {
				for i, op := range operations {
					if op.isLong && (!isThorough || setup.apart != apart) {
						continue
					}
					took, bytes := time.Hour, math.MaxInt
					for try := 0; try < 2 || (try < 12 && bytes > 1000*(op.kB+1)); try++ {
						name := fmt.Sprint("k", i, "-", try)
						op.before(r, name)
						time.Sleep(time.Duration(1300+370*try) * time.Millisecond)
						began, before := time.Now(), r.BytesBetweenZones()
						op.step(r, name)
						took = min(took, time.Since(began))
						time.Sleep(min(2*setup.apart, 160*time.Millisecond)) // for the answers that nobody waits for
						bytes = min(bytes, r.BytesBetweenZones()-before)
					}
					trips := float64(took) / float64(setup.apart)
					r.t.Logf("%s: %.1f round trips, %d bytes", op.name, trips, bytes)
					if (setup.apart >= apart && math.Abs(trips-float64(op.trips)) > 0.3) || bytes > 1000*(op.kB+1) {
						r.t.Errorf("%s: want %d round trips, and %d kB", op.name, op.trips, op.kB)
					}
				}
			})
		})
	}
}

func TestNoReadWaitsForAFarZone(t *testing.T) {
	tier.CI(t)
	for _, nodes := range []int{3, 6} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			withRegion(t, nodes, &inprocess.Zones{AB: 2 * time.Millisecond, AC: apart, BC: apart}, func(r region) {
				r.fill("app/", 10)
				for _, path := range []string{"/kv/app/N", "/v1/kv/app/?keys", "/v1/kv/app/?recurse", "/list/app/"} {
					slow := 0
					for i := range 100 {
						if r.do("GET", strings.ReplaceAll(path, "N", fmt.Sprint(i%10)), "") > 10*time.Millisecond {
							slow++
						}
					}
					if slow > 1 { // one fills the cache, for which all nodes are asked
						r.t.Errorf("%d of 100 reads of %s have waited", slow, path)
					}
				}
			})
		})
	}
}

func TestLargeValuesOnSlowLinks(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegion(t, 3, &inprocess.Zones{AB: apart, AC: apart, BC: apart, Rate: 20_000_000 / 8}, func(r region) {
		r.do("PUT", "/v1/kv/large", strings.Repeat("v", 8<<20))
		time.Sleep(5 * time.Second)
		before := r.BytesBetweenZones()
		for range 6 {
			r.do("GET", "/kv/large?raw", "")
		}
		if crossed := r.BytesBetweenZones() - before; crossed > 4<<20 {
			r.t.Errorf("%d bytes have left their zone", crossed)
		}
	})
}

func TestOtherZonesTakeOverFromANearNodeThatHangs(t *testing.T) {
	tier.CI(t)
	withRegion(t, 3, inprocess.Apart(apart), func(r region) {
		r.do("PUT", "/kv/key", "value")
		r.Isolate(r.t, "n1")
		for i, trips := range []float64{3, 1, 1} {
			if took := r.do("GET", "/kv/key", ""); float64(took)/float64(apart) > trips+0.3 {
				r.t.Errorf("read %d takes %v, want %v round trips", i+1, took, trips)
			}
		}
	})
}

func TestOtherZonesTakeOverAList(t *testing.T) {
	tier.CI(t)
	for _, nodes := range []int{3, 6} {
		// A list reads a few missing values singly, which can take one more round trip than asking for all again.
		for keys, trips := range map[int]time.Duration{10: 5, 200: 4} {
			t.Run(fmt.Sprint(nodes, " nodes, ", keys, " keys"), func(t *testing.T) {
				withRegion(t, nodes, inprocess.Apart(apart), func(r region) {
					r.fill("a/", keys)
					r.fill("b/", keys)
					time.Sleep(time.Second)
					r.Isolate(r.t, "n1")
					first, next := r.do("GET", "/v1/kv/a/?recurse", ""), r.do("GET", "/v1/kv/b/?recurse", "")
					if r.t.Log(first, next); first > trips*apart+apart/3 || next > apart+apart/3 {
						r.t.Errorf("want %d round trips at most for the first list, and one for the next", trips)
					}
				})
			})
		}
	}
}

// Requests avoid a silent node, and batches leave their keys to single writes.
func TestAFarNodeDoesNotCountAsSilent(t *testing.T) {
	tier.CI(t)
	const apart = 150 * time.Millisecond
	withRegion(t, 3, inprocess.Apart(apart), func(r region) {
		silences := func() float64 { return sumOfMetric(r.t, r.Cluster, "ringkv_wire_client_silences_total", "g1") }
		atStart := silences()
		for i := range 20 {
			if took := r.do("PUT", fmt.Sprint("/kv/key", i), "value"); i > 0 && took > apart*23/10 {
				r.t.Errorf("write %d takes %v, want two round trips", i, took)
			}
		}
		if times := silences() - atStart; times != 0 {
			r.t.Errorf("nodes have counted as silent %v times during the writes", times)
		}
	})
}

func TestWatchersAbortNoLargeTransaction(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for _, apart := range []time.Duration{apart, 150 * time.Millisecond} {
		t.Run(apart.String(), func(t *testing.T) {
			withRegion(t, 3, inprocess.Apart(apart), func(r region) {
				r.fill("app/", 1000)
				watchers := []*inprocess.FolderWatcher{r.WatchFolder(r.t, "g2", "app/"), r.WatchFolder(r.t, "g3", "app/")}
				time.Sleep(2 * time.Second)
				took := r.do("PUT", "/v1/txn", `[{"KV":{"Verb":"delete-tree","Key":"app/"}}]`)
				if r.t.Log(float64(took)/float64(apart), " round trips"); took > 16*apart {
					r.t.Error("that is more than one try takes")
				}
				for _, w := range watchers {
					w.Await(r.t, inprocess.Keys{})
				}
			})
		})
	}
}

func TestReadersAbortNoneOfSeveralLargeTransactions(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegion(t, 3, inprocess.Apart(100*time.Millisecond), func(r region) {
		folders := []string{"a/", "b/", "c/"}
		for _, folder := range folders {
			r.fill(folder, 1000)
			r.WatchFolder(r.t, "g2", folder)
		}
		time.Sleep(2 * time.Second)
		var clients sync.WaitGroup
		defer clients.Wait()
		for _, folder := range folders {
			clients.Go(func() { r.do("PUT", "/v1/txn", `[{"KV":{"Verb":"delete-tree","Key":"`+folder+`"}}]`) })
		}
	})
}

func TestEachZoneWinsContendedWrites(t *testing.T) {
	tier.CI(t)
	withRegion(t, 3, inprocess.Apart(apart), func(r region) {
		r.do("PUT", "/kv/counter", "")
		ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Minute)
		defer cancel()
		var wins [3]int
		var clients sync.WaitGroup
		for zone, kv := range r.kv {
			clients.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					if pair, _, _ := kv.Get("counter", nil); pair != nil {
						pair.Value = fmt.Append(nil, zone, i)
						if won, _, _ := kv.CAS(pair, nil); won {
							wins[zone]++
						}
					}
				}
			})
		}
		clients.Wait()
		if r.t.Log("wins:", wins); 100*slices.Min(wins[:]) <= 12*(wins[0]+wins[1]+wins[2]) {
			r.t.Error("the weakest zone has too few")
		}
	})
}

// The stand-in for Consul is next door. A real one adds one or two round trips to the acquisition.
func TestRoundTripsOfALockHandover(t *testing.T) {
	tier.CI(t)
	withRegion(t, 3, inprocess.Apart(apart), func(r region) {
		var sessions [2]string
		for i := range sessions {
			var err error
			if sessions[i], _, err = r.ConsulClient(r.t, r.Address(r.t, "g1")).Session().CreateNoChecks(nil, nil); err != nil {
				r.t.Fatal(err)
			}
		}
		if won, _, err := r.kv[1].Acquire(&api.KVPair{Key: "lock", Session: sessions[1]}, nil); !won {
			r.t.Fatal("no lock: ", err)
		}
		_, held, err := r.kv[0].Get("lock", nil)
		if err != nil {
			r.t.Fatal(err)
		}
		released := time.Now().Add(3 * time.Second)
		var holder sync.WaitGroup
		defer holder.Wait()
		holder.Go(func() {
			time.Sleep(time.Until(released))
			if ok, _, err := r.kv[1].Release(&api.KVPair{Key: "lock", Session: sessions[1]}, nil); !ok {
				r.t.Error("not released: ", err)
			}
		})
		r.do("GET", fmt.Sprint("/v1/kv/lock?index=", held.LastIndex), "")
		woken, acquired := time.Since(released), r.do("PUT", "/v1/kv/lock?acquire="+sessions[0], "")
		if woken > apart*28/10 || acquired > apart*22/10 {
			r.t.Errorf("the waiter wakes after %v, and acquires in %v: want 2.5 and 2 round trips", woken, acquired)
		}
	})
}

func TestATransactionShowsEverywhereOnceItIsAnswered(t *testing.T) {
	tier.CI(t)
	withRegion(t, 3, inprocess.Apart(apart), func(r region) {
		for i, path := range []string{"/v1/kv/app/a", "/v1/kv/app/?recurse", "/v1/kv/app/?recurse", "/v1/kv/app/b?stale"} {
			for g, gateway := range r.Gateways() {
				value := fmt.Sprintf(`"Value":"AA%d%d"`, i, g)
				r.do("PUT", "/v1/txn", fmt.Sprintf(`[{"KV":{"Verb":"set","Key":"app/a",%s}},
					{"KV":{"Verb":"set","Key":"app/b",%[1]s}}]`, value))
				got := r.Client.Do(r.t.Context(), "GET", r.Address(r.t, gateway), path, nil)
				if n := strings.Count(got.Text, value); n == 0 || n != strings.Count(got.Text, `"Value"`) {
					r.t.Errorf("GET %s at %s = %v, want %s", path, gateway, got, value)
				}
			}
		}
	})
}

func TestOtherZonesTakeOverALargeValue(t *testing.T) {
	tier.CI(t)
	withRegion(t, 3, inprocess.Apart(2*time.Millisecond), func(r region) {
		r.do("PUT", "/kv/large", strings.Repeat("v", 300_000))
		time.Sleep(3 * time.Second)
		var fault sync.WaitGroup
		defer fault.Wait()
		fault.Go(func() {
			time.Sleep(900 * time.Microsecond) // the near node has said that the value is large
			r.Isolate(r.t, "n1")
		})
		if took := r.do("GET", "/kv/large", ""); took > 40*time.Millisecond {
			r.t.Error("the read takes ", took)
		}
	})
}

func TestAReadOutlastsTheTransactionOfADeadGateway(t *testing.T) {
	tier.CI(t)
	const apart = 150 * time.Millisecond
	withRegion(t, 3, inprocess.Apart(apart), func(r region) {
		body := `[{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"b"}}]`
		write := func() { r.Client.Do(r.t.Context(), "PUT", r.Address(r.t, "g2"), "/v1/txn", &body) }
		write() // the first transaction also asks for the nodes' versions
		r.do("PUT", "/v1/kv/a", "another value")
		time.Sleep(10 * time.Second)
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(write)
		time.Sleep(apart * 18 / 10) // the records are pending
		defer r.Isolate(r.t, "g2")()
		if took := r.do("GET", "/kv/a", ""); took < 8*apart {
			r.t.Errorf("the read takes %v, so it has met no transaction", took)
		}
	})
}
