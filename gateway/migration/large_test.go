package migration_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/gateway/migration/internal/journal"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// This file tests moves of a folder whose final pass compares only the keys that have changed.

const (
	// fillers make app/ large. They sort behind the keys that tests use.
	fillers = consulapi.PieceKeys + 1
	// listOfValues begins the events of the requests that list the fillers in Consul.
	listOfValues = "GET /v1/kv/app/z"
)

// withLargeApp is withApp for a large folder, which has the keys a, b, dir/a and dir/b, too.
func withLargeApp(t *testing.T, test func(w *world, a, b *gateway)) {
	t.Helper()
	withApp(t, func(w *world, a, b *gateway) {
		w.inConsul("old", "app/b", "app/dir/a", "app/dir/b")
		for i := range fillers {
			w.inConsul("", fmt.Sprint("app/z/", i))
		}
		test(w, a, b)
	})
}

// wantNoJournal waits for the gateways' sweeps.
func (w *world) wantNoJournal() {
	w.t.Helper()
	time.Sleep(time.Minute)
	page, err := w.nodes.List(w.t.Context(), journal.Prefix, "", 10, coordinator.ReadOptions{})
	if err != nil || len(page.Keys) > 0 {
		w.t.Errorf("the journal still has %v (%v)", coordinator.Keys(page.Keys), err)
	}
}

func setBoth(value string) string {
	encoded, _ := json.Marshal([]byte(value))
	return fmt.Sprintf(`PUT /v1/txn [{"KV":{"Verb":"set","Key":"app/a","Value":%s}},`+
		`{"KV":{"Verb":"set","Key":"app/b","Value":%[1]s}}]`, encoded)
}

func TestAFolderWhoseNameFitsNoPathMoves(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a\u00a0b/k")
		g := w.gateway("app/")
		g.ok("POST /folders?folder=app/a%C2%A0b/&to=ringkv", `"copies": 1`)
		g.ok("POST /folders/finish?folder=app/a%C2%A0b/", `"deletes": 1`)
		if g.count("GET /v1/kv/app/a%C2%A0") > 0 {
			t.Error("the mover has sent a path that Consul rejects")
		}
	})
}

func TestTheFinalPassComparesOnlyWhatHasChanged(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		b.ok("PUT /v1/kv/app/held?acquire=" + first + " 1")
		for _, line := range []string{adoptApp, releaseApp} {
			value := line[len(line)-6:]
			b.ok("PUT /v1/kv/app/dir/a 1")
			b.ok("PUT /v1/kv/app/gone 1")
			b.ok("PUT /v1/kv/app/early " + value)
			// These two changes follow the first pass. One is copied while requests are served, and one while they wait.
			copied, drain := a.trap("answered "+listOfValues, 0), a.beforeStep(drainStep)
			move := a.startUntil(copied, line)
			b.ok(setBoth(value))
			copied.resume()
			move.reaches(drain)
			b.ok("DELETE /v1/kv/app/dir/?recurse")
			b.ok("DELETE /v1/kv/app/gone")
			b.ok("PUT /v1/kv/app/new " + value)
			b.ok("PUT /v1/kv/app/lock-"+value+"?acquire="+second, "true")
			a.count("")
			drain.resume()
			var res moveResult
			move.want(http.StatusOK, `"written_in_consul_count": 0`).decode(&res)
			if want := strings.Count(b.ok("GET /v1/kv/app/?keys").Body.String(), "app/"); res.Keys != want {
				t.Errorf("%s counts %d keys, want %d", line, res.Keys, want)
			}
			a.wantNoListWhileClosed(listOfValues)
			for key, want := range map[string]string{"a": value, "b": value, "new": value, "dir/a": "", "gone": ""} {
				b.wantValue("app/"+key, want)
			}
			b.ok("GET /v1/kv/app/held", first)
			b.ok("GET /v1/kv/app/lock-"+value, second)
			b.ok("GET /folders", `"written_in_consul_count": 0`)
			w.wantNoJournal()
		}
		w.wantOnNodes() // also the keys that the release didn't compare while requests waited
		w.inConsul("changed", "app/early")
		a.ok(adoptApp)
	})
}

// wantNoListWhileClosed checks the events of a move, which must have been counted last just before its drainStep.
func (g *gateway) wantNoListWhileClosed(list string) {
	g.t.Helper()
	steps := 0
	for _, event := range g.events {
		if event == "changed "+record.FoldersKey {
			steps++
		} else if steps < switchStep && strings.HasPrefix(event, list) {
			g.t.Errorf("requests have waited for %s", event)
			return
		}
	}
}

func TestTheFinalPassListsNoLargePrefixThatIsUnchanged(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, "POST /folders?folder=app/z/&to=ringkv")
		b.ok("GET /v1/kv/app/?keys")
		b.ok(`PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"app/z/"}},{"KV":{"Verb":"set","Key":"app/z/new"}}]`)
		b.want(`PUT /v1/txn [{"KV":{"Verb":"delete-tree","Key":"app/z/"}},{"KV":{"Verb":"check-index","Key":"app/a"}}]`,
			http.StatusConflict)
		a.count("")
		drain.resume()
		move.want(http.StatusOK)
		a.wantNoListWhileClosed("GET /v1/kv/app/z/?")

		// Few keys are left to move, but a list of app/ has the old copies, too.
		drain = a.beforeStep(drainStep)
		move = a.startUntil(drain, adoptApp)
		a.count("")
		drain.resume()
		move.want(http.StatusOK)
		a.wantNoListWhileClosed("GET /v1/kv/app/?")
	})
}

func TestAWriteFromBeforeTheMoveIsCopied(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		slow, lost := b.trap("PUT /v1/kv/app/a", 0), b.trap("answered PUT /v1/kv/app/b", 0)
		unsent := b.trap("PUT /v1/kv/app/b", 0)
		acknowledged, unknown := b.startUntil(slow, "PUT /v1/kv/app/a new"), b.startUntil(unsent, "PUT /v1/kv/app/b new")
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp)
		slow.resume()
		acknowledged.want(http.StatusOK)
		lost.result <- &httpapi.Problem{Outcome: httpapi.OutcomeUnknown, Unknown: true}
		unsent.resume()
		unknown.want(http.StatusInternalServerError)
		// The gateway of this write has died, but a client has seen its value.
		w.inConsul("seen", "app/dir/a")
		b.wantValue("app/dir/a", "seen")
		b.wantValue("app/dir/a", "seen")
		b.wantValue("app/dir/b", "old")
		w.inConsul("seen", "app/dir/b")
		b.ok(`PUT /v1/txn [{"KV":{"Verb":"get","Key":"app/dir/b"}}]`)
		if n := b.count("put " + journal.Prefix); n != 4 {
			t.Errorf("the gateway has stored %d entries, want one for each write", n)
		}
		drain.resume()
		move.want(http.StatusOK)
		b.wantValue("app/a", "new")
		b.wantValue("app/b", "new")
		b.wantValue("app/dir/a", "seen")
		b.wantValue("app/dir/b", "seen")
	})
}

func TestAnEntryThatTheFinalPassHasMissedAcknowledgesNothing(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		slow, entry := b.trap("PUT /v1/kv/app/a", 0), b.trap("put "+journal.Prefix, 0)
		write := b.startUntil(slow, "PUT /v1/kv/app/a new")
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp)
		slow.resume()
		write.reaches(entry)
		drain.resume()
		move.want(http.StatusOK)
		time.Sleep(time.Minute)
		entry.resume()
		write.wantUnknown()
		w.wantNoJournal()
	})
}

func TestAWriteWithAnUnknownOutcomeIsComparedUntilTheEnd(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, b *gateway) {
		copying, drain := a.trap(listOfValues, 0), a.beforeStep(drainStep)
		move := a.startUntil(copying, adoptApp)
		b.trap("PUT /v1/kv/app/a", 0).result <- &httpapi.Problem{Outcome: httpapi.OutcomeUnknown, Unknown: true}
		b.start("PUT /v1/kv/app/a late").wantUnknown()
		// A sweep of another move's journal leaves this entry alone.
		if err := journal.New(w.nodes).Sweep(w.t.Context(), b.Follower().Read); err != nil {
			t.Fatal(err)
		}
		copying.resume()
		move.reaches(drain)
		w.inConsul("late", "app/a")
		drain.resume()
		move.want(http.StatusOK)
		b.wantValue("app/a", "late")
	})
}

// The transaction has its entry, but reaches Consul between the mover's reads of its two keys.
func TestALateTransactionIsCopiedWhole(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, b *gateway) {
		drain, slow := a.beforeStep(drainStep), b.trap("PUT /v1/txn", 0)
		move := a.startUntil(drain, adoptApp)
		b.startUntil(slow, setBoth("new"))
		between := a.trap("GET /v1/kv/app/b?", 0)
		drain.resume()
		move.reaches(between)
		slow.resume()
		between.resume()
		move.want(http.StatusOK)
		b.wantValue("app/a", "new")
		b.wantValue("app/b", "new")
	})
}

func TestAWholeFinalPassInPiecesCopiesATransactionWhole(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp)
		w.damageJournal()
		between := a.trap(listOfValues, 0)
		drain.resume()
		move.reaches(between)
		w.inConsul("new", "app/a", "app/z/0")
		between.resume()
		move.want(http.StatusOK)
		b.wantValue("app/a", "new")
		b.wantValue("app/z/0", "new")
	})
}

func TestADirectWriteThatWasNotCopiedIsReported(t *testing.T) {
	tier.CI(t)
	for _, moverDies := range []bool{false, true} {
		withLargeApp(t, func(w *world, a, b *gateway) {
			drain := a.beforeStep(drainStep)
			move := a.startUntil(drain, adoptApp)
			w.consul.put(consul.KVPair{Key: "app/a", Value: []byte("direct"), Flags: 4})
			w.inConsul("direct", "app/new")
			b.ok("PUT /v1/kv/app/b copied")
			want := `"written_in_consul_count": 2`
			if moverDies {
				a.trap("GET /v1/kv/app/?consistent=&keys", 0).result <- httpapi.NotReadyf("no leader")
				want = `"written_in_consul_count": 3`
			}
			drain.resume()
			if moverDies {
				move.want(http.StatusOK, `"unverified"`)
			} else {
				move.want(http.StatusOK, want, `"app/a"`, `"app/new"`)
			}
			b.ok("PUT /v1/kv/app/a later")
			b.ok("GET /folders", want, `"app/a"`, `"app/new"`)
			b.ok("POST /folders/finish?folder=app/&plan", want)
			b.want("POST /folders/finish?folder=app/", http.StatusConflict, "app/a")
			if p := w.consul.pairs["app/a"]; string(p.Value) != "direct" || p.Flags != 4 {
				t.Errorf("Consul has %+v", p)
			}
		})
	}
}

func TestAllKeysAreComparedIfChangesMayBeUnknown(t *testing.T) {
	tier.CI(t)
	for name, c := range map[string]struct {
		line         string
		before, then func(w *world, b *gateway)
	}{
		"an entry of the journal that can't be read": {line: adoptApp,
			then: func(w *world, _ *gateway) {
				w.inConsul("new", "app/a")
				w.damageJournal()
			}},
		"more changes than a feed names": {line: releaseApp, before: func(_ *world, b *gateway) { b.ok(adoptApp) },
			then: func(w *world, _ *gateway) {
				keys := []string{"app/a"}
				for i := range 2100 {
					keys = append(keys, fmt.Sprint("app/y/", i))
				}
				w.inRingkv("new", keys...)
			}},
	} {
		t.Run(name, func(t *testing.T) {
			withLargeApp(t, func(w *world, a, b *gateway) {
				if c.before != nil {
					c.before(w, b)
				}
				drain := a.beforeStep(drainStep)
				move := a.startUntil(drain, c.line)
				c.then(w, b)
				drain.resume()
				move.want(http.StatusOK, `"written_in_consul_count": 0`)
				b.wantValue("app/a", "new")
			})
		})
	}
}

// damageJournal makes the running adoption compare all keys.
func (w *world) damageJournal() {
	if err := journal.New(w.nodes).Add(w.t.Context(), w.table().Move.ID, nil); err != nil {
		w.t.Fatal(err)
	}
	page, err := w.nodes.List(w.t.Context(), journal.Prefix, "", 1, coordinator.ReadOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	w.inRingkv("no entry", ownership.FolderOf(page.Keys[0].Key)+"damaged")
}

func (w *world) editTable(g *gateway, edit func(*ownership.Table)) {
	w.t.Helper()
	if _, err := g.Follower().Edit(w.t.Context(), func(t *ownership.Table) bool { edit(t); return true }); err != nil {
		w.t.Fatal(err)
	}
	synctest.Wait()
}

func TestAMoveThatCannotMeetItsHoldBlocksNoRequest(t *testing.T) {
	withLargeApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp+"&plan", `"estimated_wait_seconds": 0.5`)
		// Each comparison of all keys takes longer than -hold, and the journal is damaged, so another has to follow.
		claimed := a.trap("changed "+record.FoldersKey, 0)
		a.count("")
		move := a.startUntil(claimed, adoptApp)
		w.damageJournal()
		pauses := []*trap{a.trap("GET /v1/kv/app/?consistent=&keys", 0), a.trap("GET /v1/kv/app/?consistent=&keys", 1)}
		claimed.resume()
		for _, pause := range pauses {
			move.reaches(pause)
			time.Sleep(6 * time.Second)
			pause.resume()
		}
		move.want(http.StatusConflict, "keeps the keys")
		if n := a.count("changed " + record.FoldersKey); n != 2 {
			t.Errorf("the table has changed %d times, want only the claim and the cancellation", n)
		}
		a.ok(adoptApp, `"copies": 0`)
	})
}

// holdLocks gives app/ held locks in Consul.
func (w *world) holdLocks(n int) {
	for i := range n {
		w.consul.put(consul.KVPair{Key: fmt.Sprint("app/l/", i), Session: first, LockIndex: 1})
	}
}

// wantNoDrain checks that a move has failed before it has blocked requests.
func wantNoDrain(g *gateway, move func()) {
	g.t.Helper()
	g.count("")
	move()
	if n := g.count("changed " + record.FoldersKey); n > 2 {
		g.t.Errorf("the table has changed %d times, want only the claim and the cancellation", n)
	}
}

func TestTooManyHeldLocksStopAMoveBeforeItBlocksRequests(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, _ *gateway) {
		w.holdLocks(600)
		for _, line := range []string{adoptApp, releaseApp} {
			a.want(line+"&hold=1s&plan", http.StatusConflict, "600 held locks", "use -hold 3s")
			a.ok(line+"&hold=1s&plan&obstacles", `"obstacle_count": 1`)
			wantNoDrain(a, func() { a.want(line+"&hold=1s", http.StatusConflict, "600 held locks") })
			a.ok(line + "&plan")
			a.ok(line+"&hold=3s", `"already": false`)
		}
	})
}

func TestLocksThatAreSlowToReadStopAMoveBeforeItBlocksRequests(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, _ *gateway) {
		w.holdLocks(200)
		wantNoDrain(a, func() {
			slow := a.trap("GET /v1/kv/app/l/7?", 0)
			move := a.startUntil(slow, adoptApp)
			time.Sleep(5 * time.Second)
			slow.resume()
			move.want(http.StatusConflict, "200 held locks")
		})
		w.consul.knownLimit = consulapi.RateLimit{PerSecond: 50, Burst: 50}
		a.want(adoptApp+"&plan", http.StatusConflict, "about 8.5 s")
		a.ok(adoptApp + "&hold=17s")
	})
}

func TestAKnownLockDelayStopsAMoveBeforeItBlocksRequests(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.consul.put(consul.KVPair{Key: "app/l", LockIndex: 1})
		w.consul.delayed["app/l"] = true
		wantNoDrain(a, func() { a.want(adoptApp, http.StatusConflict, "lock delay") })
	})
}

func TestARequestGoesOnIfTheJournalFails(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		copying := a.trap(listOfValues, 0)
		move := a.startUntil(copying, adoptApp)
		b.trap("put "+journal.Prefix, 0).result <- httpapi.NotReadyf("a node has died")
		b.ok("PUT /v1/kv/app/b new")
		if w.table().Move == nil {
			t.Error("one failed write has cancelled the move")
		}
		for skip := range 3 {
			b.trap("put "+journal.Prefix, skip).result <- httpapi.NotReadyf("the disks are full")
		}
		b.ok("PUT /v1/kv/app/a new")
		copying.resume()
		move.want(http.StatusConflict, "a gateway has cancelled the move")
		b.wantValue("app/a", "new")
		w.wantNoJournal()
	})
}

func TestGatewaysCancelOnlyAMoveWhoseMoverHasStopped(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.startUntil(a.beforeStep(drainStep), adoptApp)
		b.ok("PUT /v1/kv/app/a new")
		time.Sleep(3 * migration.AbandonedAfter)
		if w.table().Move == nil {
			t.Fatal("the move of a slow mover was cancelled")
		}
		a.trap("put "+journal.Prefix, 0) // its next heartbeat
		time.Sleep(3 * migration.AbandonedAfter)
		if w.table().Move != nil {
			t.Fatal("the move of a stopped mover goes on")
		}
		w.wantNoJournal()
	})
}

func TestTheJournalShowsNoNames(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.startUntil(a.beforeStep(drainStep), adoptApp)
		b.ok("PUT /v1/kv/app/secret 1")
		page, err := w.nodes.List(w.t.Context(), journal.Prefix, "", 10, coordinator.ReadOptions{})
		if err != nil || len(page.Keys) != 1 {
			t.Fatalf("the journal has %v (%v)", page.Keys, err)
		}
		id, _, _ := strings.Cut(w.table().Move.ID, "-")
		if rec := w.nodes.Held(page.Keys[0].Key); strings.Contains(string(rec.Value), "secret") || strings.Contains(rec.Key, id) {
			t.Errorf("the entry %s is %q", rec.Key, rec.Value)
		}
	})
}

func TestLastChangesThatCannotMove(t *testing.T) {
	tier.CI(t)
	for _, c := range []struct {
		line, want string
		change     func(w *world, b *gateway)
	}{
		{releaseApp, "has a ttl", func(_ *world, b *gateway) { b.ok("PUT /kv/app/a?ttl=1h 1") }},
		{adoptApp, "lock delay", func(w *world, _ *gateway) { // the session's end deletes the key
			delete(w.consul.pairs, "app/tf/.lock")
			w.consul.delayed["app/tf/.lock"] = true
		}},
		{adoptApp, "lock delay", nil}, // it was running before the move
		{adoptApp, "Terraform", func(w *world, _ *gateway) { w.inConsul("1", "app/tf/.lockinfo") }},
		{adoptApp, "rename it", func(_ *world, b *gateway) { b.ok("PUT /v1/kv/app/" + strings.Repeat("x", 2000)) }},
	} {
		withLargeApp(t, func(w *world, a, b *gateway) {
			if c.line == releaseApp {
				a.ok(adoptApp)
			}
			b.ok("PUT /v1/kv/app/tf/.lock?acquire="+first, "true")
			if c.change == nil {
				w.consul.put(consul.KVPair{Key: "app/free", LockIndex: 1})
				w.consul.delayed["app/free"] = true
				c.change = func(*world, *gateway) {}
			}
			drain := a.beforeStep(drainStep)
			move := a.startUntil(drain, c.line)
			c.change(w, b)
			drain.resume()
			move.want(http.StatusConflict, c.want)
		})
	}
}

func TestAReleaseNoticesARestoreThatLacksCopiedKeys(t *testing.T) {
	withLargeApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		b.ok("PUT /v1/kv/app/a new")
		copying, drain := a.trap(listOfValues, 0), a.beforeStep(drainStep)
		move := a.startUntil(copying, releaseApp)
		restore := w.consul.snapshot()
		copying.resume()
		move.reaches(drain)
		restore()
		drain.resume()
		move.want(http.StatusConflict)
		b.wantValue("app/a", "new")
	})
}

// The pieces of a large folder are no snapshot: a direct client writes a key that was read, and then one that wasn't.
func TestFinishDeletesNoWriteThatItHasNotShown(t *testing.T) {
	withLargeApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		survey := a.trap(listOfValues, 0)
		plan := a.startUntil(survey, "POST /folders/finish?folder=app/&plan")
		w.inConsul("direct", "app/a", "app/z/9")
		survey.resume()
		plan.want(http.StatusOK, `"app/a"`, `"app/z/9"`)

		survey = a.trap(listOfValues, 0)
		finish := a.startUntil(survey, fmt.Sprint("POST /folders/finish?folder=app/&include-written=", w.consul.index))
		w.inConsul("direct", "app/b")
		survey.resume()
		finish.want(http.StatusConflict, "app/b")
	})
}

func TestOtherDatacentersDoNotWriteBesideAJournal(t *testing.T) {
	withDatacenters(t, func(near *gateway, far *world) {
		far.inConsul("old", "app/a")
		g := far.gateway("*")
		copying := g.trap("GET /v1/kv/app/?consistent=&keys", 0)
		g.startUntil(copying, adoptApp)
		near.want("PUT /v1/kv/app/a?dc=dc2 new", http.StatusInternalServerError, "only a gateway there")
		near.ok("GET /v1/kv/app/a?dc=dc2")
		near.ok("PUT /v1/kv/web/a?dc=dc2 new")
	})
}

// This is rule 8 for keys that are created in batches.
func TestALateBatchBringsNoDeletedKeyBack(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, b *gateway) {
		late := a.trap("batch", 0)
		move := a.startUntil(late, adoptApp)
		b.ok(adoptApp)
		b.ok("DELETE /v1/kv/app/?recurse")
		time.Sleep(time.Second)
		late.resume()
		move.want(http.StatusConflict, "taken over")
		b.want("GET /v1/kv/app/?keys", http.StatusNotFound)
	})
}

func TestLongJobsReportTheirProgress(t *testing.T) {
	withLargeApp(t, func(w *world, a, _ *gateway) {
		for _, c := range []struct{ line, phase, last string }{
			{adoptApp + "&plan", "compare", `"copies":1005`},
			{adoptApp, "copy", `"held_seconds"`},
			{"POST /folders/finish?folder=app/", "compare", `"deletes":1005`},
		} {
			method, target, _ := strings.Cut(c.line, " ")
			r, response := httptest.NewRequestWithContext(w.t.Context(), method, "http://localhost"+target, nil), httptest.NewRecorder()
			r.Header.Set("Accept", "application/x-ndjson")
			slow := a.trap(listOfValues, 0)
			w.calls.Go(func() {
				<-slow.reached
				time.Sleep(1500 * time.Millisecond)
				slow.result <- nil
			})
			a.router.ServeHTTP(response, r)
			lines := strings.Split(strings.TrimSpace(response.Body.String()), "\n")
			want := `{"progress":{"phase":"` + c.phase + `","done":`
			if !strings.HasPrefix(lines[0], want) || !strings.HasSuffix(lines[0], `"total":1005}}`) ||
				!strings.Contains(lines[len(lines)-1], c.last) {
				t.Errorf("%s responds %q", c.line, lines)
			}
		}
	})
}

func TestOnlyAMoveThatHasChangedNoOwnerReportsThePhaseFailed(t *testing.T) {
	for step, want := range map[int]bool{drainStep: true, switchStep: false} {
		withApp(t, func(w *world, a, _ *gateway) {
			r := httptest.NewRequestWithContext(w.t.Context(), http.MethodPost, "http://localhost/folders?folder=app/&to=ringkv", nil)
			r.Header.Set("Accept", "application/x-ndjson")
			failing := a.beforeStep(step)
			a.beforeStep(step + 1).result <- httpapi.NotReadyf("no quorum") // the cancellation
			w.calls.Go(func() {
				<-failing.reached
				time.Sleep(1500 * time.Millisecond)
				failing.result <- httpapi.NotReadyf("no quorum")
			})
			response := httptest.NewRecorder()
			a.router.ServeHTTP(response, r)
			if body := response.Body.String(); strings.Contains(body, `"phase":"failed"`) != want || !strings.Contains(body, "no quorum") {
				t.Errorf("a failure at step %d responds %s", step, body)
			}
		})
	}
}
