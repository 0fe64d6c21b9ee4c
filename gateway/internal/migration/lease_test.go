package migration

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"ringkv/gateway/internal/clustertest"
	"ringkv/gateway/record"
)

// deafGateway returns a gateway without flags that has just read the table, and whose watch of it never reports.
func (w *world) deafGateway() *gateway {
	pins := w.pins
	w.pins = nil
	g := w.lazyGateway("")
	if _, err := g.read(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	w.pins = pins
	return g
}

// eachDelay runs a test with times from before the start of a lease until after its end.
func eachDelay(t *testing.T, test func(w *world, delay time.Duration)) {
	for delay := time.Millisecond; delay < 3*leaseTime; delay += leaseTime / 8 {
		t.Run(delay.String(), func(t *testing.T) { inWorld(t, func(w *world) { test(w, delay) }) })
	}
}

func (c *call) acknowledged() bool {
	<-c.done
	return c.Code == http.StatusOK
}

func TestALateWatchHidesNoWriteAtTheFirstStartWithTheFlag(t *testing.T) {
	for _, write := range []string{"PUT /v1/kv/app/a mine", "PUT /kv/app/a mine"} {
		eachDelay(t, func(w *world, delay time.Duration) {
			node, g := w.deafGateway(), w.lazyGateway("app/").follow()
			time.Sleep(delay)
			if acknowledged := node.start(write).acknowledged(); acknowledged != (delay < leaseTime) {
				w.t.Fatalf("%s is acknowledged: %t", write, acknowledged)
			} else if acknowledged {
				g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide keys")
				w.gateway("").wantValue("app/a", "mine")
			}
		})
	}
}

func TestALateWatchLosesNoWriteInARelease(t *testing.T) {
	eachDelay(t, func(w *world, delay time.Duration) {
		g := w.gateway("app/")
		g.ok(adoptApp)
		node, release := w.deafGateway(), g.start(releaseApp)
		time.Sleep(delay)
		acknowledged := node.start("PUT /v1/kv/app/a mine").acknowledged()
		if release.want(http.StatusOK); acknowledged {
			g.wantValue("app/a", "mine")
		}
	})
}

func TestALateWatchGivesALockNoSecondHolder(t *testing.T) {
	eachDelay(t, func(w *world, delay time.Duration) {
		node, g := w.deafGateway(), w.lazyGateway("")
		g.local, node.others = true, []string{"g1"}
		inConsul := g.follow().start("PUT /v1/kv/locks/a?acquire=" + second)
		time.Sleep(delay)
		if inRingkv := node.start("PUT /v1/kv/locks/a?acquire=" + first).acknowledged(); inConsul.acknowledged() && inRingkv {
			w.t.Error("both stores have granted the lock")
		}
	})
}

func TestWritesReadTheTableOnceForEachLease(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.deafGateway()
		g.count("")
		for i := range 100 {
			time.Sleep(leaseTime / 10)
			g.ok(fmt.Sprint("PUT /kv/a ", i))
		}
		if n := g.count("get " + record.FoldersKey); n != 10 {
			t.Errorf("%d reads of the table in the time of 10 leases", n)
		}
	})
}

func TestWithoutTheTablesReplicasConsulRenewsTheLease(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.deafGateway()
		g.Store.(tracedStore).Before(func(_ clustertest.Op, key string) error {
			if key == record.FoldersKey {
				return errNoQuorum
			}
			return nil
		})
		time.Sleep(leaseTime)
		g.ok("PUT /v1/kv/a 1")

		time.Sleep(leaseTime)
		g.trap("dissenters", 0).result <- notReady("no leader")
		g.start("PUT /v1/kv/a 2").wantUnknown()

		g.others = []string{"g1"}
		g.start("PUT /v1/kv/a 3").wantUnknown()
		g.wantValue("a", "3")
	})
}
