package migration_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// deafGateway returns a gateway without flags that has just read the table, and whose watch of it never reports.
func (w *world) deafGateway() *gateway {
	g := w.lazyGateway("")
	if _, err := g.Follower().Read(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	return g
}

// eachDelay runs a test with times from before the start of a lease until after its end.
func eachDelay(t *testing.T, test func(w *world, delay time.Duration)) {
	for delay := time.Millisecond; delay < 3*follower.LeaseTime; delay += follower.LeaseTime / 8 {
		t.Run(delay.String(), func(t *testing.T) { inWorld(t, func(w *world) { test(w, delay) }) })
	}
}

func (c *call) acknowledged() bool {
	<-c.done
	return c.Code == http.StatusOK
}

func TestALateWatchHidesNoWriteAtTheFirstStartWithTheFlag(t *testing.T) {
	tier.CI(t)
	for _, write := range []string{"PUT /v1/kv/app/a mine", "PUT /kv/app/a mine"} {
		eachDelay(t, func(w *world, delay time.Duration) {
			node, g := w.deafGateway(), w.lazyGateway("app/").follow()
			time.Sleep(delay)
			if acknowledged := node.start(write).acknowledged(); acknowledged != (delay < follower.LeaseTime) {
				w.t.Fatalf("%s is acknowledged: %t", write, acknowledged)
			} else if acknowledged {
				g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide keys")
				w.gateway("").wantValue("app/a", "mine")
			}
		})
	}
}

func TestALateWatchLosesNoWriteInARelease(t *testing.T) {
	tier.CI(t)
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

func TestAdoptedFoldersReadTheTableOnceASecond(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("app/")
		g.ok(adoptApp)
		time.Sleep(time.Minute)
		g.count("")
		for range 10 {
			g.ok("GET /export?prefix=app/") // first, since a write would also renew the lease in the background
			g.ok("PUT /v1/kv/app/a 1")
			g.ok("GET /v1/kv/app/a")
			g.ok(`PUT /v1/txn [{"KV":{"Verb":"set","Key":"app/a"}},{"KV":{"Verb":"set","Key":"app/b"}}]`)
		}
		if reads := g.count("get " + record.FoldersKey); reads > 1 {
			t.Errorf("40 requests took %d reads of the table", reads)
		}
	})
}

func TestALeaseForAnAdoptedFolderOutlivesNoRelease(t *testing.T) {
	tier.CI(t)
	for _, line := range []string{"GET /v1/kv/app/a?raw", "PUT /v1/kv/app/b mine"} {
		eachDelay(t, func(w *world, delay time.Duration) {
			g, deaf := w.gateway("app/"), w.lazyGateway("app/")
			g.ok(adoptApp)
			g.ok("PUT /v1/kv/app/a old")
			deaf.wantValue("app/a", "old") // begins the lease
			release, moved := g.start(releaseApp), make(chan struct{})
			w.calls.Go(func() {
				defer close(moved)
				<-release.done
				<-g.start("PUT /v1/kv/app/a new").done
			})
			for left := delay; left > 0; left -= follower.LeaseTime / 8 { // renews the lease during the release
				deaf.ok("GET /v1/kv/app/a")
				time.Sleep(min(left, follower.LeaseTime/8))
			}
			synctest.Wait()
			isNew := w.table().Folders["app/"].IsReleased()
			c := deaf.start(line)
			acknowledged := c.acknowledged()
			<-moved
			if strings.HasPrefix(line, "PUT") && acknowledged {
				g.wantValue("app/b", "mine")
			} else if isNew {
				c.want(http.StatusOK, "new")
			}
		})
	}
}

func TestALateWatchGrantsNoLockUnderANewPin(t *testing.T) {
	inWorld(t, func(w *world) {
		node := w.deafGateway()
		node.ok("PUT /v1/kv/b?acquire=" + first) // a first acquisition reads the copy, and would learn of the pin
		w.pin("locks/")
		time.Sleep(follower.LeaseWait) // from then on, a gateway of 0.13 lets Consul grant the lock
		if node.start("PUT /v1/kv/locks/a?acquire=" + first).acknowledged() {
			w.t.Error("ringkv has granted the lock")
		}
	})
}

func TestWritesReadTheTableOnceForEachLease(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.deafGateway()
		g.count("")
		for i := range 100 {
			time.Sleep(follower.LeaseTime / 10)
			g.ok(fmt.Sprint("PUT /kv/a ", i))
		}
		if n := g.count("get " + record.FoldersKey); n != 10 {
			t.Errorf("%d reads of the table in the time of 10 leases", n)
		}
	})
}

// The write begins before the node knows of the move, and ends within a lease that began during the move.
func TestALeaseFromDuringAReleaseAcknowledgesNoWriteBehindIt(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("app/")
		g.ok(adoptApp)
		node, release := w.deafGateway(), g.start(releaseApp)
		time.Sleep(follower.LeaseTime - 50*time.Millisecond)
		slow := node.trap("put app/a", 0)
		write := node.startUntil(slow, "PUT /v1/kv/app/a mine")
		time.Sleep(60 * time.Millisecond)
		node.ok("PUT /v1/kv/x 1")
		release.want(http.StatusOK)
		slow.resume()
		write.wantUnknown()
	})
}

func (g *gateway) loseTable() {
	g.store.Before(func(_ clustertest.Op, key string) error {
		if key == record.FoldersKey {
			return errNoQuorum
		}
		return nil
	})
}

func TestWithoutTheTablesReplicasItsCopyRenewsTheLease(t *testing.T) {
	for _, flag := range []string{"", "app/"} {
		inWorld(t, func(w *world) {
			w.gateway(flag)
			g := w.deafGateway()
			g.loseTable()
			time.Sleep(follower.LeaseTime)
			g.ok("PUT /v1/kv/a 1")

			time.Sleep(follower.LeaseTime)
			g.count("")
			g.trap("own read "+copyKey, 0).result <- httpapi.NotReadyf("no leader")
			for range 10 {
				g.want("PUT /kv/a 2", http.StatusGatewayTimeout, "outcome_unknown")
			}
			if n := g.count("own read"); n != 1 {
				t.Errorf("Consul was asked %d times in one moment", n)
			}
			g.router.StallTimeout = httpapi.ConsulPatience
			g.ok("PUT /v1/kv/a 2") // it asks Consul again after a second
		})
	}
}

func TestBlocksWritesSaysWhatAWriteGets(t *testing.T) {
	for _, q := range []struct{ hasTable, hasConsul bool }{{true, true}, {true, false}, {false, true}, {false, false}} {
		inWorld(t, func(w *world) {
			g := w.deafGateway()
			if !q.hasTable {
				g.loseTable()
			}
			if !q.hasConsul {
				g.trap("own read "+copyKey, 0).result <- httpapi.NotReadyf("no leader")
			}
			time.Sleep(follower.LeaseTime)
			blocks, acknowledged := g.BlocksWrites(w.t.Context()), g.start("PUT /kv/a 1").acknowledged()
			if want := q.hasTable || q.hasConsul; acknowledged != want || blocks == want {
				t.Errorf("%+v: BlocksWrites = %t, and a write is acknowledged: %t", q, blocks, acknowledged)
			}
		})
	}
}

// Consul lists no gateway in these tests.
func TestAProgramThatIsCutOffFromTheTableHidesNoWrite(t *testing.T) {
	tier.CI(t)
	eachDelay(t, func(w *world, delay time.Duration) {
		node, g := w.deafGateway(), w.lazyGateway("app/")
		node.loseTable()
		g.follow()
		time.Sleep(delay)
		if node.start("PUT /v1/kv/app/a mine").acknowledged() {
			g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide keys")
		}
	})
	eachDelay(t, func(w *world, delay time.Duration) {
		g := w.gateway("app/")
		g.ok(adoptApp)
		node, release := w.deafGateway(), g.start(releaseApp)
		node.loseTable()
		time.Sleep(delay)
		acknowledged := node.start("PUT /v1/kv/app/a mine").acknowledged()
		if release.want(http.StatusOK); acknowledged {
			g.wantValue("app/a", "mine")
		}
	})
}

func TestAProgramThatHasMissedAChangeGoesByTheCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		node := w.deafGateway()
		node.loseTable()
		w.gateway("app/").stop()
		w.pin("locks/")
		node.start("PUT /v1/kv/app/a mine").wantUnknown()
		time.Sleep(follower.ConsulInterval)
		node.ok("PUT /v1/kv/web/a 1")
		node.want("PUT /v1/kv/app/b 1", http.StatusInternalServerError, "can't tell")
		node.want("PUT /v1/kv/locks/a 1", http.StatusNotImplemented)
	})
}

// The gateway may not write the copy, and the only node that does is slow.
func TestNoKeysAreTakenBeforeTheCopyHasTheChange(t *testing.T) {
	const late = 2 * follower.LeaseTime
	slowCopy := func(w *world) (resume func()) {
		w.consul.mu.Lock()
		w.consul.readOnly = true
		w.consul.mu.Unlock()
		stop := w.node().trap("own write", 0)
		return sync.OnceFunc(func() { stop.result <- nil })
	}
	cutOff := func(w *world) *gateway {
		node := w.deafGateway()
		node.loseTable()
		return node
	}
	inWorld(t, func(w *world) {
		resume, node, g := slowCopy(w), cutOff(w), w.lazyGateway("app/").follow()
		time.Sleep(late)
		node.ok("PUT /v1/kv/app/a mine")
		resume()
		g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide keys")
	})
	inWorld(t, func(w *world) {
		g := w.gateway("app/")
		g.ok(adoptApp)
		time.Sleep(follower.LeaseTime)
		resume, node, release := slowCopy(w), cutOff(w), g.start(releaseApp)
		time.Sleep(late)
		node.ok("PUT /v1/kv/app/a mine")
		resume()
		release.want(http.StatusOK)
		g.wantValue("app/a", "mine")
	})
}

func TestAReleaseWithoutACopyTakesNoFolderOutsideTheFlag(t *testing.T) {
	inWorld(t, func(w *world) {
		w.lazyGateway("app/").ok(adoptApp)
		w.gateway("web/").ok(releaseApp+"&no-copy", `"already": true`)
	})
}

func TestAFlagThatCannotBeEnteredAgainFailsNoOtherWrites(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.lazyGateway("app/")
		g.ok("PUT /v1/kv/x 1")
		w.nodes.Remove(record.FoldersKey)
		w.inRingkv("restored", "app/a")
		time.Sleep(follower.LeaseTime)
		g.ok("PUT /v1/kv/x 2")
	})
}

func TestANodeWithALateWatchShowsNoOldCopy(t *testing.T) {
	for _, read := range []string{"GET /v1/kv/app/a", "GET /kv/app/a", "GET /v1/kv/app/?recurse"} {
		for _, isCutOff := range []bool{false, true} {
			withApp(t, func(w *world, a, _ *gateway) {
				a.ok(adoptApp)
				a.ok("POST /folders?to=ringkv&folder=") // so the node has nothing to refuse
				w.startsNodes = true
				node := w.deafGateway()
				if node.ok(read); isCutOff {
					node.loseTable()
				}
				a.releaseKeepingCopies()
				a.ok("PUT /v1/kv/app/a new")
				if node.start(read).acknowledged() {
					t.Errorf("%s shows the old copy (cut off: %t)", read, isCutOff)
				}
			})
		}
	}
}

func TestAProgramThatReachesNeitherTheTableNorConsulServesOnlyStaleReads(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("perhaps an old copy", "app/a")
		node := w.lazyGateway("")
		node.loseTable()
		node.trap("own read "+copyKey, 0).result <- httpapi.NotReadyf("no leader")
		node.want("GET /kv/app/a", http.StatusServiceUnavailable, "quorum_unavailable", "can't tell")
		node.want("PUT /kv/app/a 1", http.StatusServiceUnavailable, `"outcome":"none"`)
		node.ok("GET /kv/app/a?stale", "old copy")
		time.Sleep(follower.ConsulInterval)
		node.ok("GET /kv/app/a") // Consul has no copy
	})
}

func TestABlockingQueryAtANodeEndsWithNoOldCopy(t *testing.T) {
	for _, key := range []string{"app/b", "app/missing"} {
		withApp(t, func(w *world, a, _ *gateway) {
			a.ok("POST /folders?to=ringkv&folder=")
			a.ok("PUT /v1/kv/app/b 1")
			node := w.node()
			first := node.start("GET /v1/kv/" + key)
			<-first.done
			wait := "GET /v1/kv/" + key + "?wait=10s&index=" + first.index()
			if again := node.want(wait, first.Code); again.index() == "" {
				t.Errorf("%s has no index", wait)
			}
			query := node.start(wait).wantWaiting()
			a.ok(releaseApp)
			query.want(http.StatusNotImplemented, "in Consul")
		})
	}
}
