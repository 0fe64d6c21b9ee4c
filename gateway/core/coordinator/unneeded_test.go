package coordinator_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/valuecache"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A cachingGateway has a value cache, and counts its reads.
type cachingGateway struct {
	*coordinator.Coordinator
	reads      atomic.Int64 // requests
	prepares   atomic.Int64 // requests
	valueBytes atomic.Int64 // in the responses
}

func (c *cluster) cachingGateway() *cachingGateway {
	g, values := new(cachingGateway), valuecache.New(valuecache.MinValue)
	go values.Run(c.t.Context(), func() int64 { return 16 << 20 })
	synctest.Wait()
	opt := coordinator.Options{Values: values}
	g.Coordinator = c.intercepted(9, opt, func(m message) {
		if m.Op == wire.OpRead {
			g.reads.Add(1)
		}
		if m.Op == wire.OpPrepare {
			g.prepares.Add(1)
		}
		c.deliverVia(m, func(reply wire.Reply) { g.valueBytes.Add(int64(len(reply.Response.Record.Value))) })
	})
	return g
}

// cost returns the read requests of do, and the bytes of the values that they have fetched.
func (g *cachingGateway) cost(do func()) (reads, valueBytes int64) {
	time.Sleep(time.Second) // fake time, in which the last replica gets earlier writes
	g.reads.Store(0)
	g.valueBytes.Store(0)
	do()
	return g.reads.Load(), g.valueBytes.Load()
}

func longValue(text string) string { return text + strings.Repeat("\"\n", 5000) }

func TestACachedValueIsConfirmedByAQuorumAndNotSent(t *testing.T) {
	for name, write := range waysToWrite {
		inCluster(t, func(t *testing.T, c *cluster) {
			g, other := c.cachingGateway(), c.coordinator(1, 0, coordinator.Options{})
			var held record.Record
			for i := range 3 {
				rec := valued("k", longValue(fmt.Sprint(i)))
				rec.Type, rec.Flags, rec.Expires = fmt.Sprint("type/", i), uint64(i+1), time.Now().Unix()+1000
				if err := write(t.Context(), other, held, rec); err != nil {
					t.Fatal(err)
				}
				held = mustGet(t, other, "k")
				for read := range 3 {
					var got record.Record
					reads, bytes := g.cost(func() { got = mustGet(t, g.Coordinator, "k") })
					if !got.SameValue(rec) || got.Known() != held.Known() || got.Created != held.Created {
						t.Fatalf("%s %d: read %d has %.9q at %v, want %.9q at %v", name, i, read, got.Value, got.Known(), rec.Value, held.Known())
					}
					if reads != 2 || (bytes == 0) != (read == 2) {
						t.Errorf("%s %d: read %d took %d requests and %d bytes", name, i, read, reads, bytes)
					}
				}
			}
			if _, _, err := other.Delete(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
			wantAbsent(t, g.Coordinator, "k")
		})
	}
}

func TestReadRepairStoresTheWholeOfACachedValue(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		g, ids := c.cachingGateway(), c.ids
		c.kill(ids[0])
		mustPut(t, g.Coordinator, "k", longValue("new"))
		for range 2 {
			wantValue(t, g.Coordinator, "k", longValue("new"))
		}
		c.start(ids[0])
		c.kill(ids[1])
		if _, bytes := g.cost(func() { wantValue(t, g.Coordinator, "k", longValue("new")) }); bytes != 0 {
			t.Errorf("the read has fetched %d bytes", bytes)
		}
		if rec, _, err := c.nodes[ids[0]].store.Get("k"); err != nil || string(rec.Value) != longValue("new") {
			t.Errorf("the repaired replica has %.9q, %v", rec.Value, err)
		}
	})
}

func TestOnlyAMajorityPromisesForALargeValue(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		g := c.cachingGateway()
		swap := func(old, next string) (prepares int64) {
			t.Helper()
			for range 2 {
				wantValue(t, g.Coordinator, "k", old)
			}
			g.prepares.Store(0)
			if _, err := g.PutIf(t.Context(), valued("k", next), func(held record.Record) bool { return string(held.Value) == old }); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			return g.prepares.Load()
		}
		large := func(text string) string { return text + strings.Repeat("v", 100<<10) }
		mustPut(t, g.Coordinator, "k", longValue("small"))
		if n := swap(longValue("small"), large("a")); n != 3 {
			t.Errorf("a small value takes %d prepares, want 3", n)
		}
		if n := swap(large("a"), large("b")); n != 2 {
			t.Errorf("a large value takes %d prepares, want 2", n)
		}
		old := large("b")
		for _, id := range c.ids {
			if rec, _, err := c.nodes[id].store.Get("k"); err != nil || string(rec.Value) != old {
				t.Errorf("%s has %.9q, %v, want %.9q", id, rec.Value, err, old)
			}
		}
		for _, id := range c.ids { // the third replica stands in for each of the others
			c.kill(id)
			swap(old, large(id))
			old = large(id)
			c.start(id)
			time.Sleep(time.Minute)
		}
	})
}

func TestAPrepareDoesWithoutACachedValue(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		g, want := c.cachingGateway(), ""
		for i, holds := range []bool{true, true, false, true} {
			rec := valued("k", longValue(fmt.Sprint(i)))
			_, bytes := g.cost(func() {
				_, err := g.PutIf(t.Context(), rec, func(held record.Record) bool {
					if string(held.Value) != want {
						t.Errorf("write %d sees %.9q, want %.9q", i, held.Value, want)
					}
					return holds
				})
				if (err == nil) != holds {
					t.Errorf("write %d: %v", i, err)
				}
			})
			if bytes != 0 {
				t.Errorf("write %d has fetched %d bytes", i, bytes)
			}
			if holds { // otherwise the ballot has stored the cached value again
				want = string(rec.Value)
			}
			wantValue(t, g.Coordinator, "k", want)
		}
	})
}

func TestAWriteFetchesTheOldValueOnlyIfThatMayBeEqual(t *testing.T) {
	first := longValue("000")
	sameHash := first
	for i := 1; sameHash == first || record.ValueHash([]byte(sameHash)) != record.ValueHash([]byte(first)); i++ {
		sameHash = longValue(fmt.Sprintf("%03d", i))
	}
	inCluster(t, func(t *testing.T, c *cluster) {
		g := c.cachingGateway()
		last, err := g.Put(t.Context(), valued("k", first))
		if err != nil {
			t.Fatal(err)
		}
		created := last.Index()
		for i, step := range []struct {
			value           string
			fetches, stores bool
		}{{first, true, false}, {sameHash, true, true}, {longValue("other"), false, true}, {first, false, true}} {
			rec := valued("k", step.value)
			var v record.Version
			reads, bytes := g.cost(func() { v, err = g.Replace(t.Context(), rec, rec.SameValue) })
			if err != nil || reads != 2 || (bytes > 0) != step.fetches || (v != last) != step.stores {
				t.Errorf("step %d: %v after %v, %v, with %d reads of %d bytes", i, v, last, err, reads, bytes)
			}
			got := mustGet(t, g.Coordinator, "k")
			if !got.SameValue(rec) || got.CreateIndex() != created {
				t.Errorf("step %d: the key has %.9q, created at %d, want %.9q and %d", i, got.Value, got.CreateIndex(), step.value, created)
			}
			last = v
		}
	})
}
