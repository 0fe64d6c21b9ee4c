package migration_test

import (
	"encoding/binary"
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

		a.releaseKeepingCopies()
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
		a.releaseKeepingCopies()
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

// backdate stores a key as a program would whose clock is a minute behind.
func (w *world) backdate(key string) {
	w.nodes.Seed(record.Record{Key: key, Value: []byte("only copy"), Origin: record.At(time.Now().Add(-time.Minute))})
}

func TestAStrayIsProtectedWhateverItsDate(t *testing.T) {
	for _, key := range []string{"app/b", "app/s"} {
		for _, stop := range []struct {
			event string
			skip  int
		}{{"change " + record.FoldersKey, switchStep}, {"list " + follower.MarksPrefix, 0}, {"list " + follower.MarksPrefix, 1}} {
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
	for _, flag := range []string{"", "&no-copy"} { // these releases leave no client's version
		withApp(t, func(w *world, a, _ *gateway) {
			a.ok(adoptApp + flag)
			a.ok(releaseApp + flag)
			w.backdate("app/s")
			a.want(adoptApp, http.StatusConflict, "app/s")
		})
	}
}

func TestAfterAReleaseThatHasLeftItsCopiesAnAdoptionNamesWhatItCannotTell(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		b.ok("PUT /v1/kv/app/b left behind")
		a.releaseKeepingCopies()
		w.backdate("app/s")
		b.ok("PUT /v1/kv/app/b new")
		b.ok(adoptApp, "app/b", "app/s")
	})
}

// storedMarks returns the keys that have marks.
func (w *world) storedMarks() []string {
	page, err := w.nodes.List(w.t.Context(), follower.MarksPrefix, "", 100, coordinator.ReadOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	return coordinator.Keys(page.Keys)
}

// releaseWithMarks releases app/ as 0.13 does: the old copies stay, and some keys get a mark, each in a part of its own.
func (w *world) releaseWithMarks(g *gateway, keys ...string) {
	g.releaseKeepingCopies()
	entry := w.table().Folders["app/"]
	for i, key := range keys {
		mark := binary.BigEndian.AppendUint64(nil, uint64(ownership.MarkOf(w.nodes.Held(key).Known())))
		w.inRingkv(string(mark), fmt.Sprintf("%s%d/%s/%d/%d", follower.MarksPrefix, entry.Turn, ownership.ListName(entry.Release),
			len(keys), i))
	}
}

func TestStoredMarksTellOldCopiesFromStrays(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		w.inRingkv("a client's", "app/b", "app/c")
		w.releaseWithMarks(a, "app/b", "app/c")
		a.ok("DELETE /v1/kv/app/?recurse")
		for _, line := range []string{"GET /folders", adoptApp + "&plan"} {
			if got := a.ok(line).Body.String(); strings.Contains(got, "_in_ringkv") {
				w.t.Errorf("%s takes old copies for a client's writes: %.300s", line, got)
			}
		}
		w.backdate("app/s")
		a.want(adoptApp, http.StatusConflict, "app/s")
		a.ok(releaseApp)
		w.wantOnNodes("app/s")
		if left := w.storedMarks(); len(left) > 0 {
			t.Errorf("the marks %q outlast their old copies", left)
		}
		a.want(adoptApp, http.StatusConflict, "app/s")
	})
}

// The keys and values are as 0.13 has stored them.
func TestTheFormatOfMarks(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		want := ownership.MarkOf(record.Version{HLC: 1, Writer: 2})
		for part, isComplete := range []bool{false, true} {
			w.inRingkv("\xb6\x94\x18\xd3\x9c\x51\x42\x4f", fmt.Sprint(".ringkv/writers/marks/3/9a076fa5e0d62c02/2/", part))
			marks, err := a.Follower().ReadMarks(w.t.Context(), ownership.NewView(w.table(), ownership.Flags{}))
			if got := marks[ownership.ListName("id")]; err != nil || !slices.Contains(got.Sorted, want) || got.IsComplete != isComplete {
				t.Errorf("with %d of 2 parts, the list is %+v (%v)", part+1, got, err)
			}
		}
	})
}

func TestMarksStayOnlyWhileAFolderNeedsThem(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		const adoptInner, releaseInner = "POST /folders?folder=app/x/&to=ringkv", "POST /folders?folder=app/x/&to=consul"
		wantLists := func(n int) {
			w.t.Helper()
			if keys := w.storedMarks(); len(keys) != n {
				w.t.Fatalf("the lists of marks are %q, want %d", keys, n)
			}
		}
		a.ok(adoptApp)
		a.ok("PUT /v1/kv/app/b 1")
		w.releaseWithMarks(a, "app/b")
		a.ok(adoptInner)
		a.ok(releaseInner)
		wantLists(1) // app/ has its old copies
		a.ok(adoptApp)
		a.ok(releaseInner)
		wantLists(1) // app/b was adopted unchanged
		a.ok(releaseApp)
		wantLists(0)
	})
}

func TestTheDirectDeletionOfAKeyThatWasAdoptedUnchangedIsReported(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		a.ok("PUT /v1/kv/app/b 1")
		w.releaseWithMarks(a, "app/b")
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
		w.releaseWithMarks(a, "app/p/a")
		w.editTable(a, func(t *ownership.Table) { t.FormerPins = map[string]int{"app/p/": t.Folders.LastTurn()} })
		a.ok("PUT /v1/kv/app/p/a 2")
		a.ok(adoptApp)
	})
}
