package migration_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/migration/internal/follower"
	"ringkv/gateway/migration/internal/mover"
	"ringkv/integration/harness/tier"
)

const finishApp = "POST /folders/finish?folder=app/"

// wantInConsul checks which keys Consul has beside ringkv's own.
func (w *world) wantInConsul(keys ...string) {
	w.t.Helper()
	all := strings.Fields(w.consul.keys())
	if !slices.Contains(all, placementKey) {
		w.t.Errorf("Consul has lost %s", placementKey)
	}
	got := slices.DeleteFunc(all, func(key string) bool { return strings.HasPrefix(key, "ringkv/") })
	if !slices.Equal(got, keys) {
		w.t.Errorf("Consul has %.300q, want %q", got, keys)
	}
}

func TestFinishDeletesOnlyWhatAnAdoptionHasCopied(t *testing.T) {
	tier.CI(t)
	for _, tt := range []struct {
		name, flag, adopt, finish string
		pin                       string // it begins after the adoptions, which leaves the same table as if they had skipped its keys
		laterFlag                 string // the gateway restarts with this flag, and without its pin; "," is none
		release, left             string
		stays                     int
	}{
		{name: "a folder", flag: "*", adopt: "app/", finish: "app/", left: "apps"},
		{name: "a subfolder", flag: "*", adopt: "app/", finish: "app/a/", left: "app/ app/b/.lock apps"},
		{name: "only a subfolder is adopted", flag: "*", adopt: "app/a/", finish: "app/", left: "app/ app/b/.lock apps"},
		{name: "the flag has only a subfolder", flag: "app/a/", adopt: "app/", left: "app/ app/b/.lock apps"},
		{name: "the root has the placement", flag: "*"},
		{name: "a pinned subfolder", flag: "*", pin: "app/a/", left: "app/a/k"},
		{name: "only a pinned subfolder", flag: "*", pin: "app/a/", finish: "app/a/", left: "app/ app/a/k app/b/.lock apps"},
		{name: "a released subfolder", flag: "*", release: "app/a/", left: "app/a/k"},
		{name: "a released subfolder beside keys that weren't copied", flag: "*", adopt: "app/b/&no-copy app/",
			release: "app/a/", finish: "app/", left: "app/a/k app/b/.lock apps", stays: 1},
		{name: "a pinned suffix", flag: "*", pin: "*/.lock", left: "app/b/.lock"},
		{name: "a pin that has ended", flag: "*", pin: "app/a/", laterFlag: "*", left: "app/a/k", stays: 1},
		{name: "keys that weren't copied", flag: "*", adopt: "app/b/&no-copy app/", finish: "app/",
			left: "app/b/.lock apps", stays: 1},
		{name: "the flag is dropped", flag: "app/", adopt: "app/", laterFlag: ",", left: "apps"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				all := []string{"app/", "app/a/k", "app/b/.lock", "apps"}
				w.inConsul("1", all...)
				g := w.gateway(tt.flag)
				for folder := range strings.SplitSeq(tt.adopt, " ") {
					g.ok("POST /folders?to=ringkv&folder=" + folder)
				}
				if tt.release != "" {
					g.ok("POST /folders?to=consul&folder=" + tt.release)
				}
				if tt.pin != "" {
					w.pin(tt.pin)
				}
				if tt.laterFlag != "" {
					g.stop()
					w.unpin()
					g = w.gateway(tt.laterFlag)
				}
				time.Sleep(follower.LeaseWait)
				live := g.send("GET /v1/kv/?recurse").Body.String()
				request := "POST /folders/finish?folder=" + tt.finish
				var plan, result struct{ Deletes, Stays int }
				g.ok(request + "&plan").decode(&plan)
				w.wantInConsul(all...)
				g.ok(request).decode(&result)
				left := strings.Fields(tt.left)
				w.wantInConsul(left...)
				if plan != result || result.Deletes != len(all)-len(left) || result.Stays != tt.stays {
					t.Errorf("the plan is %+v, and the result %+v", plan, result)
				}
				g.ok(request, `"deletes": 0,`)
				if got := g.send("GET /v1/kv/?recurse").Body.String(); got != live {
					t.Errorf("clients see %s, and saw %s before", got, live)
				}
			})
		})
	}
}

func TestFinishTakesManyKeysAndCanBeRepeated(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range 200 {
			w.inConsul("1", fmt.Sprint("app/", i))
		}
		g := w.gateway("*")
		g.ok(adoptApp)
		second := g.trap("PUT /v1/txn", 1)
		finish := g.startUntil(second, finishApp)
		second.result <- errors.New("the agent is gone")
		<-finish.done
		if finish.Code == http.StatusOK {
			t.Errorf("a deletion of a part passes: %s", finish.Body)
		}
		left := strings.Count(w.consul.keys(), "app/")
		if left == 0 || left == 200 {
			t.Errorf("the interrupted deletion has left %d keys", left)
		}
		g.ok(finishApp, fmt.Sprintf(`"deletes": %d,`, left))
		w.wantInConsul()
		g.ok(releaseApp, `"copies": 200,`)
	})
}

func TestFinishDeletesWritesInConsulOnlyIfItIsTold(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a", "app/b")
		g := w.gateway("*")
		g.ok(adoptApp)
		w.inConsul("2", "app/b", "app/c")
		includingWritten := func() string {
			var plan struct {
				Index uint64 `json:"written_index"`
			}
			g.ok(finishApp+"&plan", `"deletes": 1,`, `"app/b"`, `"app/c"`).decode(&plan)
			return fmt.Sprint(finishApp, "&include-written=", plan.Index)
		}
		g.want(finishApp, http.StatusConflict, "app/b")
		g.want(finishApp+"&include-written", http.StatusBadRequest, "written_index")
		outdated := includingWritten()
		w.inConsul("3", "app/d")
		g.want(outdated, http.StatusConflict, "app/d")
		w.wantInConsul("app/a", "app/b", "app/c", "app/d")
		g.ok(includingWritten(), `"deletes": 4,`)
		w.wantInConsul()
		g.wantValue("app/b", "1")
	})
}

// Each row is a state of one key, which had the value "1" at its adoption.
func TestFinishNamesEachValueThatOnlyConsulHas(t *testing.T) {
	tier.CI(t)
	const (
		key                        = "app/k"
		silent, outdated           = "", "outdated"
		written, ended             = "written_in_consul", "ended_locks"
		unchanged, changed, remove = "", "PUT /v1/kv/app/k 2", "DELETE /v1/kv/app/k"
	)
	nothing := func(*world) {}
	write := func(value string) func(*world) { return func(w *world) { w.inConsul(value, key) } }
	endSession := func(value string) func(*world) {
		return func(w *world) { w.consul.put(consul.KVPair{Key: key, Value: []byte(value), LockIndex: 1}) }
	}
	// A Consul that was set up anew counts from the start. Its mover key comes from an import or another move.
	setUpAnew := func(value string, moverIndex uint64) func(*world) {
		return func(w *world) {
			w.consul.mu.Lock()
			defer w.consul.mu.Unlock()
			note := w.consul.pairs[moverKey]
			note.ModifyIndex = moverIndex
			w.consul.pairs[moverKey] = note
			w.consul.pairs[key] = consul.KVPair{Key: key, Value: []byte(value), ModifyIndex: 2}
		}
	}
	for _, tt := range []struct {
		name     string
		inConsul func(*world)
		want     map[string]string // by what has happened in ringkv
	}{
		{"an old copy", nothing, map[string]string{unchanged: silent, changed: outdated, remove: outdated,
			"PUT /v1/kv/app/k?flags=5 1": outdated}},
		{"a write", write("3"), map[string]string{unchanged: written, changed: written, remove: written}},
		{"a write of the same", write("1"), map[string]string{unchanged: written, changed: written, remove: written}},
		{"an ended lock", endSession("1"), map[string]string{unchanged: silent, changed: ended, remove: ended}},
		{"an ended lock without a value", endSession(""), map[string]string{changed: silent, remove: silent}},
		{"an ended lock that its holder wrote", endSession("3"), map[string]string{unchanged: ended, changed: ended, remove: ended}},
		{"an old copy in a new Consul", setUpAnew("1", 3), map[string]string{unchanged: silent}},
		{"a write in a new Consul", setUpAnew("3", 3), map[string]string{unchanged: written, changed: written, remove: written}},
		{"a write in a new Consul that has caught up", setUpAnew("3", 1000),
			map[string]string{unchanged: written, changed: outdated, remove: outdated}},
	} {
		for inRingkv, want := range tt.want {
			t.Run(tt.name+"/"+inRingkv, func(t *testing.T) {
				inWorld(t, func(w *world) {
					w.consul.put(consul.KVPair{Key: key, Value: []byte("1"), Session: first, LockIndex: 1})
					g := w.gateway("*")
					g.ok(adoptApp)
					if inRingkv != unchanged {
						g.ok(inRingkv)
					}
					tt.inConsul(w)
					var plan struct {
						Outdated []string
						Written  []string `json:"written_in_consul"`
						Ended    []string `json:"ended_locks"`
						Index    uint64   `json:"written_index"`
					}
					g.ok(finishApp + "&plan").decode(&plan)
					for list, keys := range map[string][]string{outdated: plan.Outdated, written: plan.Written, ended: plan.Ended} {
						if slices.Contains(keys, key) != (want == list) {
							t.Errorf("the plan is %+v, want the key in %q", plan, want)
						}
					}
					if want == ended {
						g.ok(releaseApp+"&plan", `"ended_locks_count": 1`)
					}
					if want == written || want == ended {
						g.want(finishApp, http.StatusConflict, key)
						w.wantInConsul(key)
					}
					g.ok(fmt.Sprint(finishApp, "&include-written=", plan.Index), `"deletes": 1,`)
					w.wantInConsul()
				})
			})
		}
	}
}

func TestFinishNamesTheLocksThatAreHeldInConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		hold := func(key string) { w.consul.put(consul.KVPair{Key: key, Session: first, LockIndex: 1}) }
		for _, key := range []string{"app/a", "app/b", "app/ended", "app/pinned/lock", "web/lock"} {
			hold(key)
		}
		w.inConsul("1", "app/plain")
		g := w.gateway("*")
		g.ok(adoptApp)
		w.pin("app/pinned/")
		w.consul.put(consul.KVPair{Key: "app/ended", LockIndex: 1})
		hold("app/later")
		var plan struct {
			Held  []string `json:"held_locks"`
			Count int      `json:"held_locks_count"`
			Index uint64   `json:"written_index"`
		}
		g.ok("POST /folders/finish?plan&folder=").decode(&plan)
		if want := []string{"app/a", "app/b", "app/later"}; !slices.Equal(plan.Held, want) || plan.Count != len(want) {
			t.Errorf("the plan is %+v, want the locks %q", plan, want)
		}
		g.ok(fmt.Sprint(finishApp, "&include-written=", plan.Index), `"held_locks_count": 3`)
		w.wantInConsul("app/pinned/lock", "web/lock")

		for i := range 101 {
			hold(fmt.Sprint("app/many/", i))
		}
		g.ok(finishApp + "&plan").decode(&plan)
		if len(plan.Held) != 100 || plan.Count != 101 {
			t.Errorf("the plan names %d of %d locks, want 100 of 101", len(plan.Held), plan.Count)
		}
	})
}

func TestFinishComparesEachOfManyKeys(t *testing.T) {
	inWorld(t, func(w *world) {
		const n = mover.BatchKeys + 100
		key := func(i int) string { return fmt.Sprintf("app/%04d", i) }
		for i := range n {
			w.inConsul(fmt.Sprint(i), key(i))
		}
		g := w.gateway("*")
		g.ok(adoptApp)
		changed := []string{key(0), key(50), key(mover.BatchKeys - 1), key(n - 1)}
		for _, key := range changed {
			g.ok("PUT /v1/kv/" + key + " changed")
		}
		var plan struct {
			Deletes  int
			Outdated []string
		}
		g.ok(finishApp + "&plan").decode(&plan)
		if plan.Deletes != n || !slices.Equal(plan.Outdated, changed) {
			t.Errorf("the plan is %+v, want %d deletions and %q", plan, n, changed)
		}
	})
}

func TestFinishDeletesNothingIfItCannotReadRingkv(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a", "app/b")
		g := w.gateway("*")
		g.ok(adoptApp)
		read := g.trap("list app/", 0)
		finish := g.startUntil(read, finishApp)
		read.result <- errors.New("the nodes are gone")
		<-finish.done
		if finish.Code == http.StatusOK {
			t.Errorf("the deletion passes: %s", finish.Body)
		}
		w.wantInConsul("app/a", "app/b")
	})
}

func TestFinishPlansOfSeveralFoldersHaveEachWriteUpToItsIndex(t *testing.T) {
	const finishAll = "POST /folders/finish?folder="
	for skip := range 2 {
		inWorld(t, func(w *world) {
			w.inConsul("1", "app/a", "web/a")
			g := w.gateway("*")
			g.ok(adoptApp)
			g.ok("POST /folders?to=ringkv&folder=web/")
			w.inConsul("2", "web/a")
			pause := g.trap("GET /v1/kv/web/", skip)
			call := g.startUntil(pause, finishAll+"&plan")
			w.inConsul("3", "app/late", "web/a")
			pause.resume()
			var plan struct {
				Written []string `json:"written_in_consul"`
				Index   uint64   `json:"written_index"`
			}
			call.want(http.StatusOK).decode(&plan)
			finish := fmt.Sprint(finishAll, "&include-written=", plan.Index)
			if slices.Contains(plan.Written, "app/late") {
				g.ok(finish, `"deletes": 3,`)
			} else {
				g.want(finish, http.StatusConflict, "app/late")
			}
		})
	}
}

func TestFinishTellsAMistypedFolderFromAFinishedOne(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/db/a")
		g := w.gateway("*")
		g.ok(adoptApp)
		g.want("POST /folders/finish?plan&folder=app/bd/", http.StatusConflict, "app/bd/", "check the name")
		g.ok(finishApp)
		g.ok("POST /folders/finish?plan&folder=app/db/", `"deletes": 0,`)
		g.ok("DELETE /v1/kv/app/db/a")
		g.ok(finishApp+"&plan", `"deletes": 0,`)
		g.ok("POST /folders?to=ringkv&folder=web/empty/")
		g.ok("POST /folders/finish?plan&folder=web/", `"deletes": 0,`)
	})
}

func TestFinishSparesAWriteThatArrivesMeanwhile(t *testing.T) {
	for event, skip := range map[string]int{"GET /v1/kv/app/": 1, "PUT /v1/txn": 0} {
		inWorld(t, func(w *world) {
			w.inConsul("1", "app/a")
			g := w.gateway("*")
			g.ok(adoptApp)
			pause := g.trap(event, skip)
			finish := g.startUntil(pause, finishApp)
			w.inConsul("2", "app/a")
			pause.resume()
			finish.want(http.StatusConflict, "changed in Consul", "at a gateway")
			w.wantInConsul("app/a")
		})
	}
}

// A release doesn't rewrite an equal key, so only the mover key tells a late deletion that the key is live again.
func TestNoFinishDeletesAReleasedFolder(t *testing.T) {
	for _, event := range []string{"GET /v1/kv/" + moverKey, "answered GET /v1/kv/" + moverKey, "GET /v1/kv/app/",
		"PUT /v1/txn"} {
		inWorld(t, func(w *world) {
			w.inConsul("1", "app/a")
			slow, other := w.gateway("*"), w.gateway("*")
			other.ok(adoptApp)
			pause := slow.trap(event, 0)
			finish := slow.startUntil(pause, finishApp)
			other.ok(releaseApp, `"copies": 0,`)
			pause.resume()
			finish.want(http.StatusConflict)
			other.wantValue("app/a", "1")
		})
	}
	for _, step := range []int{drainStep, switchStep} {
		inWorld(t, func(w *world) {
			w.inConsul("1", "app/a")
			slow, other := w.gateway("*"), w.gateway("*")
			other.ok(adoptApp)
			pause := slow.beforeStep(step)
			release := slow.startUntil(pause, releaseApp)
			other.want(finishApp, http.StatusConflict, "is moving")
			pause.resume()
			release.want(http.StatusOK)
			other.wantValue("app/a", "1")
		})
	}
}

func TestFinishRefuses(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a", "web/a")
		g := w.gateway("*")
		g.ok(adoptApp)
		g.want("POST /folders/finish", http.StatusBadRequest)
		g.want("POST /folders/finish?folder=app", http.StatusBadRequest, "ends in a slash")
		g.want("POST /folders/finish?folder=ringkv/", http.StatusBadRequest, "own state")
		g.want(finishApp+"&dry-run", http.StatusBadRequest, "plan")
		g.want("POST /folders/finish?folder=web/", http.StatusConflict, "is adopted")

		w.inConsul("1", "app/caf\xe9")
		g.want(finishApp+"&include-written=1000", http.StatusConflict, "UTF-8")
		delete(w.consul.pairs, "app/caf\xe9")

		w.consul.filters = true
		g.want(finishApp, http.StatusForbidden, "can't read all keys")
		w.consul.filters, w.consul.acls = false, true
		g.want(finishApp, http.StatusForbidden, "without a token")
		w.consul.acls = false

		w.consul.mu.Lock()
		delete(w.consul.pairs, moverKey) // as in a Consul that was set up anew
		w.consul.mu.Unlock()
		g.want(finishApp, http.StatusConflict, moverKey)
		w.wantInConsul("app/a", "web/a")
	})
}

func TestFinishWaitsForTheRestoreAfterTheLossOfAllNodes(t *testing.T) {
	inWorld(t, func(w *world) {
		adoptAndChange(w)
		restore := w.restoreOwners()
		w = w.afterLoss()
		g := w.gateway("*")
		g.want(finishApp, http.StatusConflict, "is unknown")
		w.wantInConsul("app/a", "web/a")
		g.ok(restore)
		g.ok(finishApp)
		w.wantInConsul("web/a")
	})
}

func TestARestoreHidesNoWriteInConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		w.inConsul("only copy", "app/b")
		g.ok("POST /folders?folder=web/&to=ringkv")
		restore := w.restoreOwners()
		w = w.afterLoss()
		g = w.gateway("*")
		wantUnknownOwner(g, "app/")
		g.ok(restore)
		g.ok("GET /folders", `"app/b"`)
		g.want(finishApp, http.StatusConflict, "app/b")
	})
}
