package migration_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/gateway/migration/internal/mover"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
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
		a.trap("GET /v1/kv/"+moverKey, 0).result <- httpapi.NotReadyf("no leader")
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

// A release of 0.13 has skipped the pinned key, so neither Consul nor the release's marks have it.
func TestAKeyThatAReleaseHasLeftOutIsAStray(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("only copy", "app/p/a")
		time.Sleep(time.Minute)
		released := `{"format":1,"enforced":["app/"],"folders":{"app/":{"in":"consul","turn":2,"since":"` +
			time.Now().UTC().Format(time.RFC3339) + `"}}}`
		w.inRingkv(released, record.FoldersKey)
		g := w.gateway("app/")
		g.ok(adoptApp + "&plan") // without the pin, it passes for an old copy
		w.formerPin("app/p/")
		g.want(adoptApp, http.StatusConflict, "app/p/a")
	})
}

// putMarks begins the events by which a release stores its marks.
const putMarks = "put " + follower.MarksPrefix

// backdate stores a key as a program would whose clock is a minute behind.
func (w *world) backdate(key string) {
	w.nodes.Seed(record.Record{Key: key, Value: []byte("only copy"), Origin: record.At(time.Now().Add(-time.Minute))})
}

func TestAStrayIsProtectedWhateverItsDate(t *testing.T) {
	for _, key := range []string{"app/b", "app/s"} {
		for _, stop := range []struct {
			event string
			skip  int
		}{{"change " + record.FoldersKey, switchStep}, {putMarks, 0}, {"list " + follower.MarksPrefix, 0}} {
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
	for _, flag := range []string{"", "&no-copy"} { // these releases need no list of marks
		withApp(t, func(w *world, a, _ *gateway) {
			a.ok(adoptApp + flag)
			a.ok(releaseApp + flag)
			w.backdate("app/s")
			a.want(adoptApp, http.StatusConflict, "app/s")
		})
	}
}

func TestAfterAReleaseThatCouldNotMarkAnAdoptionNamesWhatItCannotTell(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		b.ok("PUT /v1/kv/app/b left behind")
		a.trap(putMarks, 0).result <- errNoQuorum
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
		late := a.trap(putMarks, 0)
		move := a.startUntil(late, releaseApp)
		b.ok(adoptApp)
		index := b.ok("GET /v1/kv/app/b").index()
		late.resume()
		move.want(http.StatusOK)
		b.ok("PUT /v1/kv/app/b?cas="+index+" next", "true")
	})
}

// storedMarks returns the keys that have marks, and the size of their values.
func (w *world) storedMarks() (keys []string, size int) {
	page, err := w.nodes.List(w.t.Context(), follower.MarksPrefix, "", 100, coordinator.ReadOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	for _, k := range page.Keys {
		keys, size = append(keys, k.Key), size+len(w.nodes.Held(k.Key).Value)
	}
	return keys, size
}

func TestAReleaseRewritesNoKey(t *testing.T) {
	tier.CI(t)
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		const written = 1200
		for i := range written {
			w.inRingkv("a client's", fmt.Sprint("app/k", i))
		}
		before := w.nodes.Held("app/k7").Version
		a.ok(releaseApp)
		if _, size := w.storedMarks(); w.nodes.Held("app/k7").Version != before || size != 8*written {
			w.t.Errorf("the release has rewritten a key, or stored %d bytes of marks", size)
		}
		a.ok("DELETE /v1/kv/app/k?recurse")
		for _, line := range []string{"GET /folders", adoptApp + "&plan", adoptApp} {
			if got := a.ok(line).Body.String(); strings.Contains(got, "_in_ringkv") {
				w.t.Errorf("%s takes old copies for a client's writes: %.300s", line, got)
			}
		}
		a.wantValue("app/k7", "")
	})
}

func TestAListOfMarksCountsAsCompleteOnlyWithAllItsParts(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		var want []ownership.Mark
		for i := range 100_000 {
			want = append(want, ownership.Mark(i))
		}
		if err := a.Follower().StoreMarks(w.t.Context(), "id", 1, slices.Clone(want)); err != nil {
			w.t.Fatal(err)
		}
		read := func() ownership.MarkList {
			marks, err := a.Follower().ReadMarks(w.t.Context(), ownership.NewView(w.table(), ownership.Flags{}))
			if err != nil {
				w.t.Fatal(err)
			}
			return marks[ownership.ListName("id")]
		}
		if got := read(); !got.IsComplete || !slices.Equal(got.Sorted, want) {
			w.t.Errorf("the list has %d marks, and IsComplete is %t", len(got.Sorted), got.IsComplete)
		}
		keys, _ := w.storedMarks()
		if _, _, err := a.store.Delete(w.t.Context(), keys[1]); err != nil || read().IsComplete {
			w.t.Errorf("a list is complete without one of its parts: %v", err)
		}
	})
}

// Later releases have to read what this one stores.
func TestTheFormatOfMarks(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		mark := ownership.MarkOf(record.Version{HLC: 1, Writer: 2})
		if err := a.Follower().StoreMarks(w.t.Context(), "id", 3, []ownership.Mark{mark, mark}); err != nil {
			w.t.Fatal(err)
		}
		keys, _ := w.storedMarks()
		const want = "[.ringkv/writers/marks/3/9a076fa5e0d62c02/1/0] b69418d39c51424f"
		if got := fmt.Sprintf("%s %x", keys, w.nodes.Held(keys[0]).Value); got != want {
			w.t.Errorf("the marks are stored as %s, want %s", got, want)
		}
	})
}

func TestMarksStayOnlyWhileAFolderNeedsThem(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		const adoptInner, releaseInner = "POST /folders?folder=app/x/&to=ringkv", "POST /folders?folder=app/x/&to=consul"
		wantLists := func(n int) {
			w.t.Helper()
			if keys, _ := w.storedMarks(); len(keys) != n {
				w.t.Fatalf("the lists of marks are %q, want %d", keys, n)
			}
		}
		for range 3 {
			a.ok(adoptApp)
			a.ok("PUT /v1/kv/app/b 1")
			a.ok("PUT /v1/kv/app/x/b 1")
			a.ok(releaseApp)
			wantLists(1)
		}
		a.ok(adoptInner)
		a.ok(releaseApp)
		wantLists(2)
		a.ok("DELETE /v1/kv/app/?recurse")
		if got := a.ok(adoptApp).Body.String(); strings.Contains(got, "replaced") {
			w.t.Errorf("old copies count as a client's writes: %s", got)
		}
		a.ok(releaseInner)
		wantLists(2) // app/ was adopted after both
	})
}

func TestTheDirectDeletionOfAKeyThatWasAdoptedUnchangedIsReported(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		a.ok("PUT /v1/kv/app/b 1")
		a.ok(releaseApp)
		a.ok(adoptApp, `"copies": 0`)
		delete(w.consul.pairs, "app/b")
		a.ok("GET /folders", `"deleted_in_consul_count": 1`)
		a.want("POST /folders/finish?folder=app/", http.StatusConflict, "app/b")
	})
}

func TestAMarkedCopyIsNoStrayAfterAPinHasEnded(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		a.ok("PUT /v1/kv/app/p/a 1")
		a.ok(releaseApp)
		w.editTable(a, func(t *ownership.Table) { t.FormerPins = map[string]int{"app/p/": t.Folders.LastTurn()} })
		a.ok("PUT /v1/kv/app/p/a 2")
		a.ok(adoptApp)
	})
}
