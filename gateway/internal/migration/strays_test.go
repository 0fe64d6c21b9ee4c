package migration_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/internal/migration/mover"
	"ringkv/gateway/internal/problem"
	"ringkv/gateway/record"
)

func TestAdoptReplacesWritesInRingkvOnlyIfItIsTold(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		adopt := func(want ...string) {
			t.Helper()
			a.want(adoptApp+"&plan", http.StatusConflict, want[0], "-replace")
			a.want(adoptApp, http.StatusConflict, want[0], "-replace")
			if got := string(w.nodes.Held(want[0]).Value); got != "hidden" {
				t.Errorf("after the refusal, %s has %q", want[0], got)
			}
			for _, line := range []string{adoptApp + "&replace&plan", adoptApp + "&replace"} {
				var got struct {
					Names []string `json:"replaced_in_ringkv"`
				}
				if a.ok(line).decode(&got); !slices.Equal(got.Names, want) {
					t.Errorf("%s names %q, want %q", line, got.Names, want)
				}
			}
		}
		w.inRingkv("hidden", "app/a", "app/b", "app/same")
		w.inConsul("hidden", "app/same")
		adopt("app/a", "app/b")

		a.ok(releaseApp)
		a.ok("PUT /v1/kv/app/a new") // ringkv's old copy is no loss
		time.Sleep(time.Second)
		w.inRingkv("hidden", "app/c")
		adopt("app/c")
	})
}

func TestTheCopiesOfAFailedAdoptionAreNoObstacle(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.startUntil(a.beforeStep(drainStep), adoptApp)
		b.ok("PUT /v1/kv/app/a new")
		if got := b.ok(adoptApp).Body.String(); strings.Contains(got, "replaced") {
			t.Errorf("the mover's copies count as a client's: %s", got)
		}
		b.wantValue("app/a", "new")
	})
}

// A stray may be written at any moment of an adoption, or after one that has failed.
func TestAStrayAmongTheCopiesIsProtected(t *testing.T) {
	for _, key := range []string{"app/a", "app/s"} {
		for _, event := range []string{"change app/a", "change " + record.FoldersKey} {
			for _, fails := range []error{nil, errNoQuorum} {
				withApp(t, func(w *world, a, b *gateway) {
					stop := a.trap(event, strings.Count(event, record.FoldersKey)*drainStep)
					move := a.startUntil(stop, adoptApp)
					w.inRingkv("only copy", key)
					if stop.result <- fails; fails == nil {
						move.want(http.StatusConflict, key)
					} else {
						move.want(http.StatusServiceUnavailable)
					}
					b.want(adoptApp, http.StatusConflict, key, "-replace")
					b.ok(adoptApp+"&replace", key, `"replaced_in_ringkv_count": 1`)
				})
			}
		}
	}
}

func TestReplaceNamesAStrayFromAfterTheFirstCopy(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp+"&replace")
		w.inRingkv("only copy", "app/s")
		drain.resume()
		move.want(http.StatusOK, "app/s")
	})
}

func TestTheOldCopyOfALockIsAStrayOnlyWithAnotherValue(t *testing.T) {
	for value, status := range map[string]int{"leader": http.StatusOK, "a client's": http.StatusConflict} {
		withApp(t, func(w *world, a, _ *gateway) {
			a.ok(adoptApp)
			a.ok("PUT /v1/kv/app/l?acquire=" + first + " leader")
			a.ok(releaseApp)
			w.consul.put(consul.KVPair{Key: "app/l", Value: []byte("successor")})
			time.Sleep(time.Second)
			w.nodes.Seed(record.Record{Key: "app/l", Value: []byte(value), Lock: &record.Lock{Index: 1}})
			a.want(adoptApp, status)
		})
	}
}

func TestAnOldCopyThatIsDatedAheadIsNoStray(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		w.nodes.Seed(record.Record{Key: "app/a", Value: []byte("ahead"), Origin: record.At(time.Now().Add(4 * time.Second))})
		a.ok(releaseApp)
		a.ok("PUT /v1/kv/app/a new")
		a.ok(adoptApp)
	})
}

func TestAnAdoptionThatHasCopiedNothingLeavesStraysProtected(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.trap("GET /v1/kv/"+moverKey, 0).result <- problem.NotReady("no leader")
		a.want(adoptApp, http.StatusServiceUnavailable)
		w.inRingkv("only copy", "app/s")
		a.want(adoptApp, http.StatusConflict, "-replace")
	})
}

func TestAFailedAdoptionOfAllKeysLeavesOnlyStraysAsObstacles(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("old", "app/x/a", "app/y/a")
		g := w.gateway("*")
		g.beforeStep(drainStep).result <- errNoQuorum
		g.want("POST /folders?folder=&to=ringkv", http.StatusServiceUnavailable)
		g.ok("POST /folders?folder=app/y/&to=ringkv")
		g.ok("POST /folders?folder=&to=consul")
		g.ok("PUT /v1/kv/app/x/a new")
		g.ok("POST /folders?folder=app/x/&to=ringkv")
		w.inRingkv("only copy", "app/y/s")
		g.want(adoptApp, http.StatusConflict, "app/y/s")
	})
}

func TestAStrayFromAfterTheClaimIsProtected(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		for i := range mover.BatchKeys {
			w.inConsul("1", fmt.Sprint("app/k", i))
		}
		fence := a.trap("GET /v1/kv/"+moverKey, 0)
		move := a.startUntil(fence, adoptApp)
		w.inRingkv("only copy", "app/s")
		fence.resume()
		move.want(http.StatusConflict, "app/s")
		a.want(adoptApp, http.StatusConflict, "app/s")
	})
}

func TestAnAdoptedKeyThatAReleaseHasLeftOutIsAStray(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pins = nil
		w.inConsul("only copy", "app/p/a")
		w.lazyGateway("app/").ok(adoptApp)
		delete(w.consul.pairs, "app/p/a")
		w.pins = []string{"app/p/"}
		g := w.lazyGateway("app/")
		g.withPinsEntered()
		g.ok(releaseApp)
		w.pins = nil
		w.gateway("app/").want(adoptApp, http.StatusConflict, "app/p/a")
	})
}

func TestAKeyThatAReleaseHasLeftOutIsAStray(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pins = []string{"app/p/"}
		g := w.lazyGateway("app/")
		g.withPinsEntered()
		g.ok(adoptApp)
		g.ok("PUT /kv/app/p/a mine")
		g.ok(releaseApp)
		w.pins = nil
		w.gateway("app/").want(adoptApp, http.StatusConflict, "app/p/a")
	})
}

// backdate stores a key as a program would whose clock is a minute behind.
func (w *world) backdate(key string) {
	w.nodes.Seed(record.Record{Key: key, Value: []byte("only copy"), Origin: record.At(time.Now().Add(-time.Minute))})
}

func TestAStrayIsProtectedWhateverItsDate(t *testing.T) {
	for _, key := range []string{"app/b", "app/s"} {
		for _, stop := range []struct {
			event string
			skip  int
		}{{"change " + record.FoldersKey, switchStep}, {"change app/b", 0}, {"change " + record.FoldersKey, switchStep + 1}} {
			withApp(t, func(w *world, a, b *gateway) {
				a.ok(adoptApp)
				b.ok("PUT /v1/kv/app/b left behind")
				b.ok("PUT /v1/kv/app/c left behind")
				paused := a.trap(stop.event, stop.skip)
				move := a.startUntil(paused, releaseApp)
				w.backdate(key)
				paused.resume()
				move.want(http.StatusOK)
				b.ok("DELETE /v1/kv/app/?recurse")
				b.want(adoptApp, http.StatusConflict, key, "-replace")
				b.ok(adoptApp+"&replace", key, `"replaced_in_ringkv_count": 1`)
			})
		}
	}
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp + "&no-copy")
		a.ok(releaseApp + "&no-copy")
		w.backdate("app/s")
		a.want(adoptApp, http.StatusConflict, "app/s")
	})
}

func TestAfterAReleaseThatCouldNotMarkAnAdoptionNamesWhatItCannotTell(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		b.ok("PUT /v1/kv/app/b left behind")
		a.trap("change app/b", 0).result <- errNoQuorum
		a.ok(releaseApp)
		w.backdate("app/s")
		b.ok("PUT /v1/kv/app/b new")
		b.ok(adoptApp, "app/b", "app/s")
	})
}

func TestALateMarkChangesNoAdoptedKey(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		a.ok(adoptApp)
		b.ok("PUT /v1/kv/app/b left behind")
		late := a.trap("change app/b", 0)
		move := a.startUntil(late, releaseApp)
		b.ok(adoptApp)
		index := b.ok("GET /v1/kv/app/b").index()
		late.resume()
		move.want(http.StatusOK)
		b.ok("PUT /v1/kv/app/b?cas="+index+" next", "true")
	})
}

func TestAMarkKeepsAllOfARecord(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		lock := record.Lock{Session: first, Index: 3, Delete: true, Delay: time.Second}
		w.nodes.Seed(record.Record{Key: "app/l", Type: "text/csv", Flags: 7, Value: []byte("leader"), Lock: &lock})
		a.ok(releaseApp)
		if got := w.nodes.Held("app/l"); !got.Known().IsCopy() || got.Type != "text/csv" || got.Flags != 7 ||
			string(got.Value) != "leader" || *got.Lock != lock {
			t.Errorf("the old copy is %+v, with the lock %+v", got, got.Lock)
		}
	})
}
