package migration_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/migration/internal/mover"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// This file tests that jobs read no values again without need, and that their shortcuts keep all checks.

const vaultKeys = 2500

// vaultKey returns a name of the length that Vault's have.
func vaultKey(i int) string { return fmt.Sprintf("app/%04d/%s", i, strings.Repeat("n", 95)) }

// withVault is withApp for a folder of vaultKeys keys. oneList is what Consul sends for a list of its values.
func withVault(t *testing.T, test func(w *world, a, b *gateway, oneList float64)) {
	t.Helper()
	tier.CI(t)
	withApp(t, func(w *world, a, b *gateway) {
		for i := range vaultKeys {
			w.inConsul(strings.Repeat("v", 500), vaultKey(i))
		}
		test(w, a, b, w.sentDuring(func() { a.ok("GET /v1/kv/app/?recurse") }))
	})
}

// sentDuring returns the bytes that Consul sends during a call of f.
func (w *world) sentDuring(f func()) float64 {
	before := w.consul.sent.Load()
	f()
	return float64(w.consul.sent.Load() - before)
}

// planBySample returns the request that follows the plan of ringkv adopt -yes, and whether that plan has taken a sample.
func (g *gateway) planBySample() (move string, isSampled bool) {
	g.t.Helper()
	var plan struct {
		SampledBytes int64 `json:"sampled_bytes"`
	}
	g.ok(adoptApp + "&plan&obstacles&sample").decode(&plan)
	return fmt.Sprint(adoptApp, "&sampled-bytes=", plan.SampledBytes), plan.SampledBytes > 0
}

func TestAnAdoptionReadsTheValuesTwice(t *testing.T) {
	withVault(t, func(w *world, a, b *gateway, oneList float64) {
		sent := w.sentDuring(func() {
			line, _ := a.planBySample()
			pause := a.trap("answered GET /v1/kv/app/0", 0)
			move := a.startUntil(pause, line)
			for i := range 20 {
				b.ok("PUT /v1/kv/" + vaultKey(100*i) + " new")
			}
			b.ok("DELETE /v1/kv/" + vaultKey(vaultKeys-1)) // the copy has to list the names again
			pause.resume()
			move.want(http.StatusOK, `"written_in_consul_count": 0`)
		})
		if sent > 2.6*oneList {
			t.Errorf("Consul has sent %.2f times the bytes of one list, want at most 2.6", sent/oneList)
		}
		b.wantValue(vaultKey(1900), "new")
		b.wantValue(vaultKey(vaultKeys-1), "")
	})
}

func TestAPlanTakesASampleOnlyIfNothingIsInDoubt(t *testing.T) {
	tier.CI(t)
	for name, doubt := range map[string]func(w *world){
		"ringkv has a key":        func(w *world) { w.inRingkv("stray", "app/a") },
		"a name is too long":      func(w *world) { w.inConsul("1", "app/"+strings.Repeat("n", 2000)) },
		"Terraform may be active": func(w *world) { w.inConsul("1", "app/state/.lockinfo") },
		"an upgrade is under way": func(w *world) { w.isUpgrading = true },
	} {
		withLargeApp(t, func(w *world, a, _ *gateway) {
			a.ok(adoptApp+"&plan&sample", `"sampled_bytes"`, `"keys": 1005`, `"copies": 1005`)
			doubt(w)
			if _, isSampled := a.planBySample(); isSampled {
				t.Errorf("%s, and the plan takes a sample", name)
			}
		})
	}
	withApp(t, func(_ *world, a, _ *gateway) {
		if _, isSampled := a.planBySample(); isSampled {
			t.Error("the plan of a small folder takes a sample")
		}
	})
}

func TestAMoveAfterASampleStopsForAnUnseenHolder(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, _ *gateway) {
		w.consul.put(consul.KVPair{Key: "app/leader", Session: first, LockIndex: 1})
		line, _ := a.planBySample()
		a.want(line, http.StatusConflict, "app/leader", "-include-locked")
		a.ok(line + "&include-locked")
	})
}

// The sample misses the large values. The last one stands for any finding of the full comparison, such as missing room.
func TestAMoveThatOutgrowsItsSampleComparesAllKeysFirst(t *testing.T) {
	tier.CI(t)
	withLargeApp(t, func(w *world, a, _ *gateway) {
		w.inConsul(strings.Repeat("v", 100<<10), "app/b")
		w.inConsul(strings.Repeat("v", maxValue+1), "app/zz")
		line, isSampled := a.planBySample()
		a.want(line, http.StatusConflict, "app/zz")
		if !isSampled || w.nodes.Held("app/b").Exists() {
			t.Errorf("the move has written more than its plan has checked, or the plan took no sample (%t)", isSampled)
		}
		w.inConsul("small", "app/zz")
		a.ok(line, `"copies": 1006`)
	})
}

func TestAMoveReadsTheNextBatchWhileItWritesOne(t *testing.T) {
	tier.CI(t)
	withApp(t, func(w *world, a, _ *gateway) {
		for i := range 3 * mover.BatchKeys { // the pieces are app/0, app/1 and app/2
			w.inConsul("1", fmt.Sprintf("app/%04d", i))
		}
		write := a.trap("batch", 0)
		move := a.startUntil(write, adoptApp)
		// The mover key names the batch that is in flight, so the next one has to wait.
		if note := w.moverNote(); len(note.InFlight) != mover.BatchKeys || note.InFlight[0] != "app/0000" {
			t.Errorf("the mover key names %d keys, want the first batch", len(note.InFlight))
		}
		if a.count("GET /v1/kv/app/1") == 0 {
			t.Error("the mover doesn't read while it writes")
		}
		write.resume()
		move.want(http.StatusOK)
	})
}

func (w *world) moverNote() ownership.MoverNote {
	w.consul.mu.Lock()
	defer w.consul.mu.Unlock()
	return ownership.DecodeMoverNote(new(w.consul.pairs[moverKey]))
}

func TestAnAdoptionOverwritesAndDeletesInBatches(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		for i := range 50 {
			w.inRingkv("stray", fmt.Sprint("app/changed", i), fmt.Sprint("app/gone", i))
			w.inConsul("new", fmt.Sprint("app/changed", i))
		}
		a.count("")
		a.ok(adoptApp+"&replace", `"copies": 51`, `"deletes": 50`)
		if alone := a.count("change app/"); alone > 0 {
			t.Errorf("%d keys were written one by one", alone)
		}
		a.wantValue("app/changed7", "new")
		a.wantValue("app/gone7", "")
	})
}

func TestABatchReplacesNoStrayFromAfterTheComparison(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		for i := range 50 {
			w.inConsul("1", fmt.Sprint("app/k", i))
		}
		write := a.trap("batch", 0)
		move := a.startUntil(write, adoptApp)
		w.inRingkv("only copy", "app/k7")
		time.Sleep(time.Second) // so that the batch's ballot is later
		write.resume()
		move.want(http.StatusConflict, "app/k7")
		if held := w.nodes.Held("app/k7"); string(held.Value) != "only copy" {
			t.Errorf("the stray has become %q", held.Value)
		}
	})
}

func TestASuccessorSettlesKeysInBatches(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		for i := range 50 {
			w.inConsul("new", fmt.Sprint("app/k", i))
		}
		w.inRingkv("old", "app/k7")
		before := w.nodes.Held("app/k7")
		late := a.trap("confirmed batch", 0)
		first := a.startUntil(late, adoptApp+"&replace")
		b.count("")
		b.ok("POST /folders?folder=web/&to=ringkv")
		if alone := b.count("change app/"); alone > 0 {
			t.Errorf("%d keys were settled one by one", alone)
		}
		late.resume()
		first.want(http.StatusConflict, "taken over")
		if held := w.nodes.Held("app/k8"); held.Exists() {
			t.Errorf("the earlier mover has written %q behind its successor's fence", held.Value)
		}
		if held := w.nodes.Held("app/k7"); string(held.Value) != "old" || held.Known() != before.Known() {
			t.Errorf("a settled key has %q at %v, want %q at %v", held.Value, held.Known(), before.Value, before.Known())
		}
	})
}

func TestAMoveEndsAtTheFirstBatchThatFails(t *testing.T) {
	withVault(t, func(w *world, a, _ *gateway, _ float64) {
		a.ok(adoptApp)
		a.ok(finishApp)
		write := a.trap("PUT /v1/txn", 1) // the first one takes the fence
		move := a.startUntil(write, releaseApp)
		write.result <- errors.New("the agent is gone")
		<-move.done
		if copies := strings.Count(w.consul.keys(), "app/"); move.Code == http.StatusOK || copies >= mover.BatchKeys/2 {
			t.Errorf("the release has copied %d keys, and ends with %d", copies, move.Code)
		}
	})
}

func TestFinishReadsEachValueOnce(t *testing.T) {
	withVault(t, func(w *world, a, b *gateway, oneList float64) {
		a.ok(adoptApp)
		for i := range vaultKeys / 100 { // no page of ringkv ends where a batch of Consul's keys does
			b.ok("PUT /v1/kv/" + vaultKey(100*i) + "-new 1")
		}
		a.store.listedValues.Store(0)
		sent := w.sentDuring(func() {
			a.ok(finishApp + "&plan")
			a.ok(finishApp, fmt.Sprintf(`"deletes": %d,`, vaultKeys+1))
		})
		w.wantInConsul()
		if sent > 1.5*oneList {
			t.Errorf("Consul has sent %.2f times the bytes of one list, want at most 1.5", sent/oneList)
		}
		if values := a.store.listedValues.Load(); values > vaultKeys*11/10 {
			t.Errorf("the nodes have listed %d values for %d keys", values, vaultKeys)
		}
	})
}

func TestFinishDeletesNothingByAnOutdatedPlan(t *testing.T) {
	for name, change := range map[string]func(w *world){
		"a write":   func(w *world) { w.inConsul("2", "app/z") },
		"a new key": func(w *world) { w.inConsul("2", "app/zz") },
		"a deletion whose tombstone is gone": func(w *world) {
			w.consul.mu.Lock()
			defer w.consul.mu.Unlock()
			delete(w.consul.pairs, "app/b")
		},
	} {
		inWorld(t, func(w *world) {
			w.inConsul("1", "app/b", "app/z")
			for i := range 100 {
				w.inConsul("1", fmt.Sprint("app/a", i))
			}
			g := w.gateway("*")
			g.ok(adoptApp)
			g.ok(finishApp + "&plan")
			change(w)
			before := w.consul.keys()
			g.want(finishApp, http.StatusConflict)
			if w.consul.keys() != before {
				t.Errorf("after %s in Consul, finish has deleted keys", name)
			}
		})
	}
}

func TestFinishReusesOnlyItsOwnRecentPlan(t *testing.T) {
	for name, tt := range map[string]struct {
		plan    string
		between func(g *gateway)
	}{
		"an old plan":           {finishApp, func(*gateway) { time.Sleep(2 * time.Minute) }},
		"a plan before a move":  {finishApp, func(g *gateway) { g.ok("POST /folders?folder=web/&to=ringkv") }},
		"another token's plan":  {finishApp + "&token=other", func(*gateway) {}},
		"another folder's plan": {finishApp + "sub/", func(*gateway) {}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.inConsul("1", "app/sub/a")
				g := w.gateway("*")
				g.ok(adoptApp)
				g.ok(tt.plan + "&plan")
				tt.between(g)
				g.ok("PUT /v1/kv/app/sub/a 2")
				g.ok(finishApp, `"outdated_count": 1`)
			})
		})
	}
}

func TestFinishSparesAKeyThatIsCreatedAfterItsSurvey(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a")
		g := w.gateway("*")
		g.ok(adoptApp)
		pause := g.trap("change "+record.WritersPrefix+"finished-folders", 0)
		finish := g.startUntil(pause, finishApp)
		w.inConsul("2", "app/new")
		pause.resume()
		finish.want(http.StatusConflict, "app/new")
		w.wantInConsul("app/a", "app/new")
	})
}
