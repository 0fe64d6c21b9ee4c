package migration_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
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

// adoptAsEarlierRelease adopts a folder, and leaves the log as it was.
func (w *world) adoptAsEarlierRelease(g *gateway, request string) {
	before := w.nodes.Held(finishLogKey)
	g.ok(request)
	w.nodes.Remove(finishLogKey)
	if before.Exists() {
		w.nodes.Seed(before)
	}
}

// The finish of releases 0.10 to 0.12 only deletes keys in Consul.
func TestTheFinishOfAnEarlierReleaseIsNoDirectDeletion(t *testing.T) {
	tier.CI(t)
	adoptions := map[string]func(w *world, g *gateway){
		"by an earlier release": func(w *world, g *gateway) { w.adoptAsEarlierRelease(g, adoptApp) },
		"after a downgrade": func(w *world, g *gateway) {
			g.ok(adoptApp)
			g.ok(releaseApp)
			w.adoptAsEarlierRelease(g, adoptApp)
		},
		"after a failed one and a downgrade": func(w *world, g *gateway) {
			g.beforeStep(drainStep).result <- httpapi.NotReadyf("no quorum")
			g.want(adoptApp, http.StatusServiceUnavailable)
			w.adoptAsEarlierRelease(g, adoptApp)
		},
	}
	all := []string{"app/a", "app/b", "app/c", "app/sub/a", "app/sub/b", "app/z"}
	for finish, deleted := range map[string][]string{
		"complete":                       all,
		"interrupted":                    all[:2],
		"interrupted out of order":       all[1:2],
		"of a subfolder":                 all[3:5],
		"interrupted within a subfolder": all[3:4],
	} {
		for adoption, adopt := range adoptions {
			t.Run("adoption "+adoption+", finish "+finish, func(t *testing.T) {
				inWorld(t, func(w *world) {
					w.inConsul("1", all...)
					g := w.gateway("app/")
					adopt(w, g)
					w.deleteInConsul(deleted...)
					g.wantDeletions()
					g.ok(finishApp)
					w.wantInConsul()
					for _, key := range all {
						g.wantValue(key, "1")
					}
				})
			})
		}
	}
}

func TestADirectDeletionIsReportedBesideASubfolderThatWasFinishedEarlier(t *testing.T) {
	const adoptSub = "POST /folders?to=ringkv&folder=app/sub/"
	for name, finishSub := range map[string]func(w *world, g *gateway){
		"by this release": func(_ *world, g *gateway) {
			g.ok(adoptSub)
			g.ok("POST /folders/finish?folder=app/sub/")
		},
		"by an earlier release": func(w *world, g *gateway) {
			w.adoptAsEarlierRelease(g, adoptSub)
			w.deleteInConsul("app/sub/a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.inConsul("1", "app/a", "app/b", "app/sub/a")
				g := w.gateway("app/")
				finishSub(w, g)
				g.ok(adoptApp)
				g.wantDeletions()
				w.deleteInConsul("app/a")
				g.wantDeletions("app/a")
			})
		})
	}
}

func TestTheLogKeepsOnlyTheAdoptionsThatFoldersHave(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a", "web/a")
		g := w.gateway("app/,web/")
		g.ok(adoptApp)
		for range 2 {
			g.ok("POST /folders?folder=web/&to=ringkv")
			g.ok("POST /folders?folder=web/&to=consul")
		}
		if got, want := string(w.nodes.Held(finishLogKey).Value), `{"adoptions":[1,4]}`; got != want {
			t.Errorf("the log is %s, want %s", got, want)
		}
		w.deleteInConsul("app/a")
		g.wantDeletions("app/a")
	})
}

func TestAStalledFinishKeepsTheRecordOfALaterOne(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		a.ok(adoptApp)
		logging := a.trap("change "+finishLogKey, 0)
		stalled := a.startUntil(logging, finishApp)
		b.ok(releaseApp)
		b.ok(adoptApp)
		b.ok(finishApp)
		logging.resume()
		stalled.want(http.StatusOK)
		b.wantDeletions()
	})
}

func TestAnAdoptionReportsADirectDeletionDuringItsCopy(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, _ *gateway) {
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp)
		w.deleteInConsul("app/a")
		drain.resume()
		move.want(http.StatusOK, `"deleted_in_consul_count": 1`, `"app/a"`)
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
