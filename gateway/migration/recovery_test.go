package migration_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// afterLoss returns the world with the same Consul, and new nodes.
func (w *world) afterLoss() *world {
	next := &world{t: w.t, nodes: clustertest.NewStore(w.t), consul: w.consul, withConsulKeys: w.withConsulKeys}
	w.t.Cleanup(next.calls.Wait)
	return next
}

// restoreOwners returns the request by which a restore would bring the present owners back.
func (w *world) restoreOwners() string {
	text, err := json.Marshal(ownership.Table{Format: ownership.TableFormat, Folders: w.table().Folders})
	if err != nil {
		w.t.Fatal(err)
	}
	return "PUT /folders/restored " + string(text)
}

// adoptAndChange leaves an old copy of app/a in Consul. web/a stays there.
func adoptAndChange(w *world) *gateway {
	w.inConsul("old", "app/a", "web/a")
	g := w.gateway("*")
	g.ok(adoptApp)
	g.ok("PUT /v1/kv/app/a new")
	return g
}

func wantUnknownOwner(g *gateway, folder string) {
	g.t.Helper()
	for _, line := range []string{"GET /v1/kv/" + folder + "a", "GET /v1/kv/?recurse", "PUT /v1/kv/" + folder + "a x",
		"DELETE /v1/kv/?recurse", "GET /kv/" + folder + "a", "GET /export", "GET /du", "GET /log/" + folder,
		`PUT /v1/txn [{"KV":{"Verb":"get","Key":"` + folder + `a"}}]`} {
		status := http.StatusServiceUnavailable
		if strings.Contains(line, " /v1/") {
			status = http.StatusInternalServerError
		}
		g.want(line, status, "ringkv restore")
	}
	g.want("POST /folders?to=ringkv&folder="+folder, http.StatusConflict, "unknown")
	g.want("POST /folders?to=consul&folder="+folder, http.StatusConflict, "unknown")
}

func TestOldCopiesAreNotServedAfterTheLossOfAllNodes(t *testing.T) {
	for _, through := range []string{"*", ""} {
		inWorld(t, func(w *world) {
			adoptAndChange(w)
			restore := w.restoreOwners()
			w = w.afterLoss()
			g := w.gateway("*")
			wantUnknownOwner(g, "app/")
			g.wantValue("web/a", "old")
			g.ok("GET /folders", `"in": "unknown"`)

			restorer := w.gateway(through)
			restorer.ok(restore)
			restorer.ok(`POST /import {"key":"app/a","value":"new"}`, `"stored":1`)
			g.wantValue("app/a", "new")
			g.wantValue("web/a", "old")
			g.ok(adoptApp, `"already": true`)
			g.ok("GET /folders", `"written_in_consul_count": 0`)

			wantUnknownOwner(w.afterLoss().gateway("*"), "app/")
		})
	}
}

func TestAFolderThatMovedAfterTheBackup(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		restore := w.restoreOwners()
		g.ok(releaseApp)
		g.ok("PUT /v1/kv/app/a newest")
		g.ok("POST /folders?to=ringkv&folder=web/")

		g = w.afterLoss().gateway("*")
		g.ok(restore)
		g.wantValue("app/a", "newest")
		wantUnknownOwner(g, "web/")
		g.ok(`POST /import?skip-consul {"key":"app/a","value":"new"}`, `"stored":0`, `"in_consul":1,"in_consul_key":"app/a"`)

		g.ok("POST /folders?to=consul&folder=&no-copy&plan", `"already": false`)
		wantUnknownOwner(g, "web/")
		g.ok("POST /folders?to=consul&folder=&no-copy")
		g.wantValue("web/a", "old")
		w.afterLoss().gateway("*").wantValue("web/a", "old")
	})
}

// Consul can't tell whether the switch has happened, so an older backup mustn't decide it.
func TestTheLossOfAllNodesDuringAMove(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		restore := w.restoreOwners()
		stop := g.beforeStep(switchStep)
		move := g.startUntil(stop, releaseApp)

		later := w.afterLoss().gateway("*")
		later.ok(restore)
		wantUnknownOwner(later, "app/")
		later.wantValue("web/a", "old")

		stop.result <- errors.New("the nodes are gone")
		<-move.done
		later = w.afterLoss().gateway("*") // the mover has noted that it failed
		later.ok(restore)
		later.ok("PUT /kv/app/a restored")
	})
}

func TestTheLossOfAllNodesAfterMovesOfRelease04(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w)
		restore := w.restoreOwners()
		w.inConsul(`{"id":"X"}`, moverKey)
		w = w.afterLoss()
		w.gateway("web/")
		g := w.gateway("*")
		wantUnknownOwner(g, "app/")
		wantUnknownOwner(g, "web/")
		g.ok(restore)
		g.wantValue("app/a", "")
		wantUnknownOwner(g, "web/") // 0.4 may have adopted it since
		g.ok("POST /folders?to=consul&folder=&no-copy")
		g.wantValue("app/a", "")
		g.wantValue("web/a", "old")
	})
}

func TestARestoreBeforeTheFlagInANewConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w).stop()
		restore := w.restoreOwners()
		delete(w.consul.pairs, moverKey)
		delete(w.consul.pairs, copyKey)
		w = w.afterLoss()
		node := w.gateway("")
		node.ok(restore)
		node.ok("PUT /kv/app/a new")
		g := w.gateway("*")
		g.wantValue("app/a", "new")
		g.wantValue("web/a", "old")
	})
}

func TestProgramsWithoutTheFlagRefuseConsulsKeys(t *testing.T) {
	for _, flag := range []string{"", "app/"} {
		inWorld(t, func(w *world) {
			early := w.gateway(flag)
			g := adoptAndChange(w)
			g.ok("POST /folders?to=ringkv&folder=back/")
			g.ok("PUT /v1/kv/back/a copy")
			g.ok("POST /folders?to=consul&folder=back/")
			time.Sleep(time.Second)
			for _, other := range []*gateway{early, w.gateway(flag)} {
				for _, line := range []string{"GET /v1/kv/back/a", "PUT /v1/kv/new/data x", "PUT /v1/kv/web/l?acquire=s",
					"GET /v1/kv/?keys", "DELETE /v1/kv/?recurse", "PUT /kv/new/data x", "GET /kv/back/a",
					`PUT /v1/txn [{"KV":{"Verb":"set","Key":"web/a"}}]`} {
					other.want(line, http.StatusNotImplemented, "ask a gateway whose -from-consul")
				}
				other.wantValue("app/a", "new")
				if export := other.ok("GET /export", "app/a"); strings.Contains(export.Body.String(), "back/") {
					t.Errorf("the export has an old copy: %s", export.Body)
				}
			}

			early.ok("POST /folders?to=consul&folder=&no-copy", `"already": true`)
			early.ok("POST /folders?to=ringkv&folder=&no-copy")
			early.ok("PUT /v1/kv/new/data x")
			g.wantValue("new/data", "x")
			g.wantValue("web/a", "")
			g.ok("GET /folders", `"written_in_consul_count": 0`)
		})
	}
}

func TestInAClusterThatNeverMigratesRequestsDoNotReadTheTable(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("a client's value", record.FoldersKey)
		g := w.gateway("")
		g.ok("PUT /v1/kv/a 0") // renews the lease
		g.count("")
		g.ok("PUT /v1/kv/a 1")
		g.ok("GET /kv/a")
		if n := g.count("get " + record.FoldersKey); n != 0 {
			t.Errorf("the table was read %d times", n)
		}
	})
}

func TestAProgramThatStartsWithoutTheTableGoesByItsCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("app/,back/")
		g.ok("POST /folders?to=ringkv&folder=")
		g.ok("PUT /v1/kv/back/a copy")
		g.ok("POST /folders?to=consul&folder=back/")
		time.Sleep(time.Second)

		node := w.lazyGateway("")
		stop := node.trap("get "+record.FoldersKey, 0)
		node.follow().want("GET /v1/kv/back/a", http.StatusInternalServerError, "can't tell")
		node.loseTable()
		stop.result <- errNoQuorum
		node.want("GET /v1/kv/back/a", http.StatusInternalServerError, "can't tell")
		node.ok("PUT /v1/kv/app/a 1")
		node.wantValue("app/a", "1")
	})
}

// An unknown folder keeps its turn, so a read by the old table would seem to stand.
func TestTheCopyOfALostTableDecidesNoRequest(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w)
		time.Sleep(time.Second)
		w = w.afterLoss()
		node := w.lazyGateway("")
		for skip := range 2 { // the renewal of the lease, and the read that follows it
			node.trap("get "+record.FoldersKey, skip).result <- errNoQuorum
		}
		if err := node.Follower().AwaitLease(w.t.Context()); err == nil || !node.Follower().Current().FromTableCopy {
			w.t.Fatalf("the node doesn't go by the copy (%v)", err)
		}
		w.gateway("*")
		node.want("GET /v1/kv/app/a", http.StatusInternalServerError, "ringkv restore")
	})
}

func TestInAClusterThatNeverMigratesAProgramNeedsNoTable(t *testing.T) {
	inWorld(t, func(w *world) {
		node := w.lazyGateway("")
		node.store.Before(func(_ clustertest.Op, key string) error {
			if key != record.FoldersKey {
				return nil
			}
			time.Sleep(follower.RenewTimeout) // its replicas are silent
			return errNoQuorum
		})
		node.follow()
		for _, most := range []time.Duration{follower.FirstReadWait, 0, 0} {
			began := time.Now()
			node.ok("PUT /v1/kv/app/a 1")
			if node.ok("GET /kv/app/a"); time.Since(began) > most {
				t.Errorf("a write and a read took %v of fake time, want %v at most", time.Since(began), most)
			}
			time.Sleep(follower.LeaseTime)
		}
		node.ok("PUT /v1/kv/lock?acquire="+first, "true")
	})
}

func TestAWriteDuringTheFirstStartWithTheFlagIsNotHidden(t *testing.T) {
	inWorld(t, func(w *world) {
		node, g := w.gateway(""), w.lazyGateway("app/")
		entering := g.trap("change "+record.FoldersKey, 0)
		g.follow()
		node.ok("PUT /v1/kv/app/a mine")
		entering.resume()
		g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide")
		time.Sleep(time.Second)
		node.wantValue("app/a", "mine")
		node.ok("DELETE /v1/kv/app/a")
		g.ok("PUT /v1/kv/app/a theirs")
	})
}

func TestAGatewayWhoseFlagIsRefusedStillObeysTheTable(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("1", "web/a")
		w.gateway("app/")
		g := w.gateway("web/")
		g.want("PUT /v1/kv/app/a 1", http.StatusInternalServerError, "would hide")
		g.ok("PUT /v1/kv/other 1")
	})
}

// A contestedCluster refuses requests once it is set.
type contestedCluster struct {
	httpapi.Cluster
	atomic.Bool
}

func (c *contestedCluster) Admit(context.Context) error {
	if c.Load() {
		return httpapi.NotReadyf("two clusters")
	}
	return nil
}

func TestARequestThatHasWaitedForTheTableIsAdmittedAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		g, cluster := w.lazyGateway(""), new(contestedCluster)
		g.router.Cluster = cluster
		read := g.start("GET /kv/a").wantWaiting()
		cluster.Store(true)
		read.want(http.StatusServiceUnavailable, "two clusters")
	})
}

func TestARestoreAfterConsulHasLostItsOwnKeys(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w).stop()
		restore := w.restoreOwners()
		delete(w.consul.pairs, moverKey)
		delete(w.consul.pairs, copyKey)
		g := w.afterLoss().gateway("*")
		g.ok(restore)
		g.ok(`POST /import {"key":"app/a","value":"new"}`, `"stored":1`)
		g.wantValue("app/a", "new")
		g.wantValue("web/a", "old")
	})
}

func TestAFolderThatWasAdoptedAgainAfterTheBackup(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		restore := w.restoreOwners()
		g.ok(releaseApp)
		g.ok("PUT /v1/kv/app/a newest")
		g.ok(adoptApp)
		g = w.afterLoss().gateway("*")
		g.ok(restore)
		wantUnknownOwner(g, "app/")
	})
}

func TestTheFlagHidesNothingAfterARestoreWithoutIt(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w).ok(releaseApp)
		w = w.afterLoss()
		w.inRingkv("acknowledged by release 0.4", "app/a")
		w.gateway("").wantValue("app/a", "acknowledged by release 0.4")
		w.gateway("*").want("GET /v1/kv/app/a", http.StatusInternalServerError, "would hide")
	})
}

func TestAMistakenFlagCanBeTakenBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("theirs", "legacy/a")
		w.lazyGateway("*").ok("GET /folders")
		plain := w.gateway("")
		plain.ok("POST /folders?to=ringkv&folder=&no-copy")
		plain.ok("PUT /v1/kv/app/a ours")
		g := w.gateway("legacy/,app/")
		g.ok("POST /folders?to=consul&folder=app/&no-copy", `"already": true`)
		g.ok("POST /folders?to=consul&folder=legacy/&no-copy", `"already": false`)
		g.wantValue("legacy/a", "theirs")
		g.wantValue("app/a", "ours")
	})
}

func TestAReleaseWithoutACopyHidesNoWrite(t *testing.T) {
	inWorld(t, func(w *world) {
		g, node := w.gateway("app/"), w.gateway("")
		g.ok(adoptApp)
		drain := g.beforeStep(drainStep)
		move := g.startUntil(drain, releaseApp+"&no-copy")
		time.Sleep(time.Second)
		node.ok("PUT /v1/kv/app/a 1")
		drain.resume()
		move.want(http.StatusConflict, "has just written")
		g.wantValue("app/a", "1")

		g.ok("DELETE /v1/kv/app/a")
		last := g.beforeStep(switchStep)
		move = g.startUntil(last, releaseApp+"&no-copy")
		time.Sleep(time.Second)
		write := node.start("PUT /v1/kv/app/a 2").wantWaiting()
		last.resume()
		move.want(http.StatusOK)
		write.want(http.StatusNotImplemented)
	})
}

func TestAdoptRefusesAFolderThatTheFlagCoversInPart(t *testing.T) {
	inWorld(t, func(w *world) {
		w.lazyGateway("app/").ok("GET /folders")
		w.gateway("app/x/").want(adoptApp, http.StatusConflict, "outside -from-consul")
	})
}

func TestHistoryBeginsWithTheAdoptionAlsoWithoutTheFlag(t *testing.T) {
	inWorld(t, func(w *world) {
		before := time.Now().UTC().Format(time.RFC3339)
		adoptAndChange(w).ok("POST /folders?to=ringkv&folder=")
		w.gateway("").want("GET /log/app/?since="+before, http.StatusGone)
	})
}

// Release 0.4 let a cluster drop the flag, and then store keys where its table says Consul.
func TestATableOfRelease04BindsOnlyIfItHidesNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv(`{"format":1,"folders":{"app/":{"in":"consul"},"web/":{"in":"consul"},`+
			`"x/y/":{"in":"consul"}},"move":{"id":"X","folder":"web/","to":"ringkv","step":"copy","hold":"5s"}}`, record.FoldersKey)
		plain := w.gateway("")
		plain.ok("PUT /v1/kv/app/a live")
		plain.ok("PUT /v1/kv/x/y/a live")
		w.gateway("app/,web/").ok("GET /folders")
		time.Sleep(time.Second)
		w.gateway("app/,web/,x/").ok("GET /folders", `"written_in_ringkv": "app/a"`)
		time.Sleep(time.Second)
		synctest.Wait()
		plain.wantValue("app/a", "live")
		plain.wantValue("x/y/a", "live")
		plain.want("GET /v1/kv/web/a", http.StatusNotImplemented)
	})
}

func TestResponsesNameWhatTheyLeaveOut(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "mix/r/a", "mix/c/a")
		g := w.gateway("mix/r/,mix/c/,mix/d e/")
		g.ok("POST /folders?to=ringkv&folder=mix/r/")
		for line, want := range map[string]string{"GET /export": "mix/c/,mix/d%20e/",
			"GET /v1/kv/?keys&per_page=9": "", "GET /v1/kv/mix/?keys&per_page=9": "",
			"GET /du?prefix=mix/c":       "mix/c/",
			"GET /export?prefix=mix/c/x": "mix/c/x", "GET /export?prefix=mix/r/": "", "GET /du?prefix=app/": ""} {
			if got := g.ok(line).Header().Get(httpapi.InConsulHeader); got != want {
				t.Errorf("%s leaves out %q, want %q", line, got, want)
			}
		}
	})
}

func TestNewNodesRefuseConsulsKeysBeforeTheFirstGatewayRuns(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w).stop()
		restore := w.restoreOwners()
		for range 2 {
			w = w.afterLoss()
			w.startsNodes = true
			node := w.deafGateway()
			node.want("PUT /v1/kv/web/a 1", http.StatusNotImplemented, "-from-consul")
			node.want("GET /v1/kv/app/a", http.StatusInternalServerError, "ringkv restore")
			if node.follow(); !strings.Contains(node.Problem(), "unknown") {
				t.Errorf("the problem is %q", node.Problem())
			}
			node.ok(restore)
			node.ok("PUT /v1/kv/app/a restored")
			node.stop()
		}
	})
}

func TestAfterTheEndOfAMigrationALossNeedsNoDecision(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		g.ok("POST /folders?to=ringkv&folder=")
		time.Sleep(time.Second)
		g.stop()
		w = w.afterLoss()
		w.node().ok("PUT /v1/kv/app/a anew")
		wantUnknownOwner(w.gateway("*"), "app/")
	})
}

func TestTheCopyOutranksAMoverKeyFromAnOlderSnapshot(t *testing.T) {
	for _, folder := range []string{"web/", ""} {
		inWorld(t, func(w *world) {
			g := adoptAndChange(w)
			snapshot := w.consul.pairs[moverKey]
			g.ok("POST /folders?to=ringkv&folder=" + folder)
			g.stop()
			w.consul.pairs[moverKey] = snapshot
			w.node().stop()
			w = w.afterLoss()
			w.node()
			time.Sleep(follower.TableCopyInterval)
			wantUnknownOwner(w.gateway("*"), "web/")
		})
	}
}

func TestARefusedFlagTakesEffectOnceItHidesNoKeys(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("1", "app/a")
		node := w.node()
		g := w.gateway("app/")
		if !strings.Contains(g.Problem(), "would hide") {
			t.Errorf("the problem is %q", g.Problem())
		}
		node.ok("DELETE /v1/kv/app/a")
		if time.Sleep(5 * time.Second); g.Problem() != "" {
			t.Errorf("the problem is still %q", g.Problem())
		}
	})
}

func TestANewNodeThatMeetsAnErrorGivesALockNoSecondHolder(t *testing.T) {
	for _, event := range []string{"own read " + copyKey, "own read " + moverKey, "list ", "change " + record.FoldersKey} {
		inWorld(t, func(w *world) {
			adoptAndChange(w).stop()
			w = w.afterLoss()
			w.startsNodes = true
			node := w.lazyGateway("")
			for skip := range 2 {
				node.trap(event, skip).result <- errNoQuorum
			}
			if node.follow().start("PUT /v1/kv/web/l?acquire=" + first).acknowledged() {
				t.Errorf("after errors of %q, the node grants a lock of Consul", event)
			}
			time.Sleep(follower.TableCopyTimeout)
			node.want("GET /v1/kv/app/a", http.StatusInternalServerError, "ringkv restore")
		})
	}
}

func TestANewNodeRecallsTheFoldersOnceConsulListsItsCluster(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w).stop()
		w = w.afterLoss()
		w.startsNodes = true
		node := w.lazyGateway("")
		node.foreign.Store(true)
		node.follow().want("PUT /v1/kv/web/a 1", http.StatusInternalServerError, "can't tell")
		node.foreign.Store(false)
		node.want("PUT /v1/kv/web/a 1", http.StatusNotImplemented)
	})
}

// While the table copy can't be read, only the gateway's view remembers that web/ is Consul's.
func TestAGatewayKeepsItsViewIfTheTableIsLostWhileConsulIsDown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("theirs", "app/a", "web/a")
		w.gateway("app/,web/").stop()
		g := w.lazyGateway("app/")
		g.want("GET /v1/kv/web/a", http.StatusNotImplemented, "-from-consul")

		g.ownReadsFail.Store(true)
		w.nodes.Remove(record.FoldersKey)
		if _, err := g.Follower().Read(w.t.Context()); err == nil {
			w.t.Error("the read of a lost table has succeeded without Consul")
		}
		for _, line := range []string{"GET /v1/kv/web/a", "PUT /v1/kv/web/a ours"} {
			g.want(line, http.StatusInternalServerError, "an earlier cluster has left folders in Consul")
		}

		g.ownReadsFail.Store(false)
		g.wantValue("app/a", "theirs")
		g.want("GET /v1/kv/web/a", http.StatusNotImplemented, "-from-consul")
	})
}

// The first node hasn't reached Consul, so it takes the cluster for one that has never had a table.
func TestRecalledFoldersHideNoWrite(t *testing.T) {
	tier.CI(t)
	eachDelay(t, func(w *world, delay time.Duration) {
		adoptAndChange(w).stop()
		w = w.afterLoss()
		early := w.lazyGateway("")
		early.trap("own read "+copyKey, 0).result <- httpapi.NotReadyf("no leader")
		if _, err := early.Follower().Read(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
		w.node()
		time.Sleep(delay)
		if early.start("PUT /v1/kv/web/a mine").acknowledged() {
			w.gateway("*").want("GET /v1/kv/web/a", http.StatusInternalServerError, "would hide")
		}
	})
}

func TestOnlyAValidTableIsRestored(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w)
		restore := w.restoreOwners()
		g := w.afterLoss().gateway("*")
		for _, body := range []string{"text", "{}", `{"format":1,"folders":{"app":{"in":"ringkv"}}}`} {
			g.want("PUT /folders/restored "+body, http.StatusBadRequest)
		}
		g.want(strings.Replace(restore, "/folders/restored", "/kv/"+ownership.RestoredKey, 1), http.StatusForbidden)
		wantUnknownOwner(g, "app/")
	})
}
