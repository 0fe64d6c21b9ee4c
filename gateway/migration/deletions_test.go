package migration_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

const finishLogKey = record.WritersPrefix + "finished-folders"

// deleteInConsul deletes keys as a direct client of Consul does.
func (w *world) deleteInConsul(keys ...string) {
	w.consul.mu.Lock()
	defer w.consul.mu.Unlock()
	for _, key := range keys {
		w.consul.txn(consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVDelete, Key: key}}})
	}
}

// wantDeletions checks that the report and the plan of a finish name exactly these direct deletions.
func (g *gateway) wantDeletions(keys ...string) {
	g.t.Helper()
	for _, line := range []string{"GET /folders", finishApp + "&plan"} {
		var got struct {
			Names []string `json:"deleted_in_consul"`
			Count int      `json:"deleted_in_consul_count"`
			Error string   `json:"consul_error"`
		}
		g.ok(line).decode(&got)
		if !slices.Equal(got.Names, keys) || got.Count != len(keys) || got.Error != "" {
			g.t.Errorf("%s reports %+v, want the deletions of %q", line, got, keys)
		}
	}
}

func TestADirectDeletionStopsFinish(t *testing.T) {
	for _, deleted := range [][]string{{"app/a"}, {"app/a", "app/sub/b"}} {
		inWorld(t, func(w *world) {
			w.inConsul("1", "app/a", "app/sub/b")
			g := w.gateway("app/")
			g.ok(adoptApp)
			w.deleteInConsul(deleted...)
			g.wantDeletions(deleted...)
			before := w.consul.keys()
			g.want(finishApp, http.StatusConflict, "app/a", "was deleted in Consul")
			g.want(fmt.Sprint(finishApp, "&include-deleted=", len(deleted)-1), http.StatusConflict)
			if now := w.consul.keys(); now != before {
				t.Errorf("the rejected finish has left %s of %s", now, before)
			}
			g.ok(fmt.Sprint(finishApp, "&include-deleted=", len(deleted)))
			w.wantInConsul()
			g.wantValue("app/a", "1")
			g.wantDeletions()

			// The finish doesn't cover the next adoption.
			g.ok(releaseApp)
			g.ok(adoptApp)
			w.deleteInConsul("app/a")
			g.wantDeletions("app/a")
		})
	}
}

func TestWhatIsNoDirectDeletion(t *testing.T) {
	for name, change := range map[string]func(w *world, g *gateway){
		"a new key":            func(_ *world, g *gateway) { g.ok("PUT /v1/kv/app/new 1") },
		"a deletion in both":   func(w *world, g *gateway) { g.ok("DELETE /v1/kv/app/a"); w.deleteInConsul("app/a") },
		"an overwritten key":   func(w *world, g *gateway) { g.ok("PUT /v1/kv/app/a 2"); w.deleteInConsul("app/a") },
		"the end of a session": func(w *world, _ *gateway) { w.deleteInConsul("app/lock") },
		"a finished subfolder": func(_ *world, g *gateway) { g.ok("POST /folders/finish?folder=app/sub/") },
		"a finish of all keys": func(_ *world, g *gateway) { g.ok("POST /folders/finish?folder=") },
		"a released subfolder": func(w *world, g *gateway) {
			g.ok("POST /folders?to=consul&folder=app/sub/")
			w.deleteInConsul("app/sub/b")
		},
		"a finish that no log has": func(w *world, g *gateway) { // as in data of release 0.12
			g.ok(finishApp)
			w.nodes.Remove(finishLogKey)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.inConsul("1", "app/a", "app/c", "app/sub/b")
				w.consul.put(consul.KVPair{Key: "app/lock", Session: first, LockIndex: 1})
				g := w.gateway("app/")
				g.ok(adoptApp)
				change(w, g)
				g.wantDeletions()
				if w.consul.pairs["app/c"].Key != "" {
					w.deleteInConsul("app/c")
					g.wantDeletions("app/c")
				}
			})
		})
	}
}

func TestANewConsulHasDeletedNoKey(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a")
		g := w.gateway("app/")
		g.ok(adoptApp)
		w.deleteInConsul("app/a", moverKey)
		var report struct {
			Count int `json:"deleted_in_consul_count"`
		}
		if g.ok("GET /folders").decode(&report); report.Count > 0 {
			t.Error("a Consul without any trace of the adoption is taken for one in which its keys were deleted")
		}
	})
}

func TestADirectDeletionIsReportedForAnAdoptionThatNoLogHas(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a", "app/b")
		g := w.gateway("app/")
		g.ok(adoptApp)
		w.nodes.Remove(finishLogKey)
		w.deleteInConsul("app/a")
		g.wantDeletions("app/a")
	})
}

func TestAnInterruptedFinishDoesNotCountItsOwnDeletions(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		all := len(w.consul.keys())
		a.trap("PUT /v1/txn", 3).result <- httpapi.NotReadyf("no leader")
		a.want(finishApp, http.StatusServiceUnavailable)
		if left := len(w.consul.keys()); left == all || left < 200 {
			t.Fatalf("the names in Consul have %d of %d bytes, want an interrupted deletion", left, all)
		}
		b.wantDeletions()
		b.ok(finishApp)
		w.wantInConsul()
	})
}

func TestAnAdoptionReportsTheDirectChangesOfItsLastMoments(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp)
		w.deleteInConsul("app/a")
		b.ok("DELETE /v1/kv/app/b")
		verification := a.trap("GET /v1/kv/app/?consistent=&keys", 0)
		drain.resume()
		move.reaches(verification)
		w.inConsul("direct", "app/dir/a")
		verification.resume()
		move.want(http.StatusOK, `"deleted_in_consul_count": 1`, `"app/a"`, `"written_in_consul_count": 1`, `"app/dir/a"`)
		b.wantDeletions("app/a")
	})
}
