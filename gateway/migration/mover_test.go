package migration_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/gateway/migration/internal/mover"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

func TestMoveThereAndBack(t *testing.T) {
	tier.CI(t)
	withApp(t, func(w *world, a, _ *gateway) {
		const many = kv.PageSize + 200
		for i := range many {
			w.inConsul("1", fmt.Sprint("app/many/", i))
		}
		w.consul.put(consul.KVPair{Key: "app/free", Flags: 7, LockIndex: 3})
		w.inRingkv("left over", "app/stale")
		var plan, done moveResult
		a.ok(adoptApp + "&replace&plan").decode(&plan)
		a.want("GET /kv/app/a", http.StatusNotImplemented)
		a.ok(adoptApp + "&replace&plan=false").decode(&done)
		for _, r := range []moveResult{plan, done} {
			if r.Keys != many+2 || r.Copies != many+2 || r.Deletes != 1 {
				t.Errorf("result %+v, want %d keys to copy, and 1 to delete", r, many+2)
			}
		}
		a.ok("GET /v1/kv/app/free", `"LockIndex":3`, `"Flags":7`)
		a.wantValue("app/stale", "")
		a.ok(adoptApp, `"already": true`)

		large := strings.Repeat("x", mover.MaxConsulValue)
		a.ok("PUT /v1/kv/app/large?flags=9 " + large)
		a.ok("DELETE /v1/kv/app/many/?recurse")
		w.inConsul("forgotten", "app/a")
		a.ok("GET /folders", `"app/a"`, `"written_in_consul_count": 1`)
		a.ok(releaseApp+"&plan", `"app/a"`, `"written_in_consul_count": 1`)
		a.ok(releaseApp)
		if want := "app/a app/free app/large " + copyKey + " " + moverKey + " " + placementKey; w.consul.keys() != want {
			t.Errorf("Consul has %.200s, want %s", w.consul.keys(), want)
		}
		a.wantValue("app/a", "old")
		a.wantValue("app/large", large)
		a.ok("GET /v1/kv/app/large", `"Flags":9`)
	})
}

func TestOuterMovesLeaveAdoptedFoldersAlone(t *testing.T) {
	tier.CI(t)
	for _, flag := range []string{"*", "app/,web/"} {
		inWorld(t, func(w *world) {
			w.inConsul("old", "app/a", "app/db/a", "app/db0", "web/a")
			g := w.gateway(flag)
			g.ok("POST /folders?folder=app/db/&to=ringkv", `"keys": 1`)
			inner := w.table().Folders["app/db/"]
			for i := range kv.PageSize + 1 { // the mover skips these unread
				w.inRingkv("1", fmt.Sprint("app/db/", i))
			}
			g.ok("PUT /v1/kv/app/db/a new")
			w.inRingkv("left over", "app/db1")
			g.ok(adoptApp+"&replace", `"keys": 2`, `"deletes": 1`)
			g.ok("POST /folders?folder=&to=ringkv", `"keys": 1`)
			if now := w.table().Folders["app/db/"]; now != inner {
				t.Errorf("with %s, the entry of app/db/ went from %+v to %+v", flag, inner, now)
			}
			g.wantValue("app/db/a", "new")
			g.ok("GET /kv/web/a", "old")
			for _, key := range []string{placementKey, moverKey} {
				if rec := w.nodes.Held(key); rec.Exists() {
					t.Errorf("with %s, %s has moved", flag, key)
				}
			}
			g.ok("POST /folders?folder=&to=consul")
			if g.wantValue("app/db/a", "new"); len(w.table().Folders) != len(g.Follower().Flags.FromConsul) {
				t.Errorf("with %s, releasing all leaves the table %v", flag, w.table().Folders)
			}
			keys := w.consul.keys()
			if !strings.Contains(keys, placementKey) {
				t.Errorf("with %s, releasing all has deleted keys that never move", flag)
			}
		})
	}
}

func TestAMoveOfAllFoldersHoldsNoKeyOutsideTheFlag(t *testing.T) {
	inWorld(t, func(w *world) {
		g, node := w.gateway("app/"), w.gateway("")
		g.ok(adoptApp)
		last := g.beforeStep(switchStep)
		move := g.startUntil(last, "POST /folders?folder=&to=consul")
		time.Sleep(time.Second)
		began := time.Now()
		for _, program := range []*gateway{g, node} {
			program.ok("PUT /v1/kv/other/a 1")
			program.ok("GET /kv/other/a")
		}
		if waited := time.Since(began); waited >= follower.RetryInterval {
			t.Errorf("the requests have waited for %v of fake time", waited)
		}
		last.resume()
		move.want(http.StatusOK)
	})
}

func TestSwitchWithUnknownOutcomeIsDecided(t *testing.T) {
	unknown := &coordinator.Error{Err: coordinator.ErrOutcomeUnknown, Detail: "timeout"}
	withApp(t, func(_ *world, a, _ *gateway) {
		a.trap("accept "+record.FoldersKey, switchStep).result <- unknown
		a.want(adoptApp, http.StatusServiceUnavailable, `"outcome":"none"`, "stays where it was")
		a.want("GET /kv/app/a", http.StatusNotImplemented)

		a.trap("changed "+record.FoldersKey, switchStep).result <- unknown
		a.ok(adoptApp)
		a.ok("GET /kv/app/a")

		a.trap("changed "+record.FoldersKey, switchStep).result <- unknown
		a.beforeStep(switchStep + 1).result <- errNoQuorum
		a.want(releaseApp, http.StatusGatewayTimeout, "may have happened: see ringkv folders")
	})
}

// Each refusal ends with its next step, however long the names in it are, and changes no owner.
func TestRefusals(t *testing.T) {
	tier.CI(t)
	long := strings.Repeat(`"é`, 300)
	key, session := "app/"+long, "adf4238a-882b-9ddc-4a9d-5b6758e4159e"
	inConsul := func(p consul.KVPair) func(*world, *gateway) {
		return func(w *world, _ *gateway) { w.consul.put(p) }
	}
	inRingkv := func(rec record.Record) func(*world, *gateway) {
		return func(w *world, _ *gateway) { w.nodes.Seed(rec) }
	}
	for _, c := range []struct {
		line    string
		prepare func(*world, *gateway)
		status  int
		want    string
	}{
		{adoptApp, func(w *world, _ *gateway) {
			w.consul.put(consul.KVPair{Key: key, LockIndex: 1})
			w.consul.delayed[key] = true
		}, 409, "after 15 seconds"},
		{adoptApp, inConsul(consul.KVPair{Key: key + long}), 409, "rename it, or delete it"},
		{adoptApp, inConsul(consul.KVPair{Key: key + "\xff"}), 409, "not valid UTF-8"},
		{adoptApp, inConsul(consul.KVPair{Key: key, Value: make([]byte, maxValue+1)}), 409, "-max-value"},
		{adoptApp, func(w *world, _ *gateway) { w.consul.filters = true }, 403, "use a token that can"},
		{adoptApp, func(w *world, _ *gateway) { w.consul.acls = true }, 403, "CONSUL_HTTP_TOKEN"},
		{adoptApp, func(w *world, _ *gateway) { w.consul.index = consulkv.FirstIndex }, 409, "2^32"},
		{adoptApp, func(_ *world, g *gateway) { g.others = []string{long} }, 409, "restart them"},
		{adoptApp, func(_ *world, g *gateway) {
			g.trap("GET /v1/kv/app/", 0).result <- httpapi.NotReady.WithDetail("the agent doesn't answer")
		}, 503, "doesn't answer"},
		{"POST /folders?folder=app/new/&to=ringkv", func(w *world, g *gateway) {
			_, _ = g.Follower().Edit(w.t.Context(), func(t *ownership.Table) bool { // never fails
				for i := range mover.MaxFolders {
					t.Folders[fmt.Sprintf("app/%d/", i)] = ownership.Entry{In: "ringkv"}
				}
				return true
			})
		}, 409, "-all"},
		{releaseApp, inRingkv(record.Record{Key: key, Expires: 1 << 40}), 409, "has a ttl"},
		{releaseApp, inRingkv(record.Record{Key: key, Value: make([]byte, mover.MaxConsulValue+1)}), 409, "512 KB"},
		{releaseApp, inRingkv(record.Record{Key: key + "//a", Value: make([]byte, mover.MaxConsulValue)}), 409, "make it smaller"},
		{releaseApp, func(w *world, _ *gateway) {
			w.nodes.Seed(record.Record{Key: key, Lock: &record.Lock{Session: session}})
			w.consul.ended[session] = true
		}, 409, "a session has just ended"},
		{releaseApp, func(w *world, _ *gateway) {
			w.nodes.Seed(record.Record{Key: key, Lock: &record.Lock{Until: time.Now().UnixMilli() + 15000}})
		}, 409, "start again after"},
		{releaseApp, func(w *world, _ *gateway) {
			w.consul.sessionName = long
			w.inRingkv("1", key)
			w.consul.put(consul.KVPair{Key: key, Session: session})
		}, 409, "delete that copy"},
		{"POST /folders?folder=web/&to=ringkv", nil, 409, "outside -from-consul"},
		{"POST /folders?folder=ringkv/&to=consul", nil, 400, "never moves"},
		{"POST /folders?folder=app&to=ringkv", nil, 400, "ends in a slash"},
		{"POST /folders?to=ringkv", nil, 400, "An empty folder means all keys"},
		{adoptApp + "&hold=1ms", nil, 400, "such as 5s"},
		{adoptApp + "&no_copy", nil, 400, "check its spelling"},
		{"PUT /folders/restored?dry-run", nil, 400, "no dry run"},
		{adoptApp + "&dry-run", nil, 400, "add &plan"},
		{adoptApp + "&plan;obstacles", nil, 400, "the query is not valid"},
		{adoptApp + "&no-copy=maybe", nil, 400, "no-copy is true or false"},
		{adoptApp + "&replace=false&no-copy=no&obstacles=0&plan=yes", func(w *world, _ *gateway) {
			w.inRingkv("stray", "app/stray")
		}, 409, "add -replace"},
	} {
		inWorld(t, func(w *world) {
			w.inConsul("old", "app/a")
			g := w.gateway("app/")
			if c.line == releaseApp {
				g.ok(adoptApp)
			}
			before := w.table().Folders["app/"]
			if c.prepare != nil {
				c.prepare(w, g)
			}
			var problem struct{ Detail string }
			g.want(c.line, c.status, c.want).decode(&problem)
			if strings.HasSuffix(problem.Detail, "…") {
				t.Errorf("the refusal is cut: %s", problem.Detail)
			}
			if now := w.table(); now.Move != nil || now.Folders["app/"] != before {
				t.Errorf("after %q, the table is %+v", c.want, now)
			}
		})
	}
}

func TestConsulsOwnLimitDecidesWhatCanGoBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.maxValue = maxValue
		g, large := w.gateway("app/"), strings.Repeat("x", mover.MaxConsulValue+1)
		g.ok(adoptApp)
		g.ok("PUT /v1/kv/app/a " + large)
		g.ok(releaseApp)
		g.wantValue("app/a", large)
	})
}

func TestMoverOutlastsConsulsRateLimit(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("app/")
		g.ok(adoptApp)
		g.ok("PUT /v1/kv/app/a new")
		for skip := range 5 {
			g.trap("PUT /v1/txn", 1+skip).result <- httpapi.Overloaded.WithDetail("rate limit")
		}
		g.ok(releaseApp)
		g.wantValue("app/a", "new")
	})
}

func TestAMoverOutlastsALimitOnRingkvsOwnRequests(t *testing.T) {
	withApp(t, func(_ *world, g, _ *gateway) {
		calls := 0
		g.otherGatewaysErr = func() error {
			if calls++; calls%3 != 0 {
				return fmt.Errorf("ask Consul: %w", consul.StatusError{Code: http.StatusTooManyRequests})
			}
			return nil
		}
		g.ok(adoptApp)
	})
}

func TestAReleaseSplitsWhatConsulFindsTooLarge(t *testing.T) {
	withApp(t, func(w *world, g, _ *gateway) {
		g.ok(adoptApp)
		value, keys := strings.Repeat("v", 1000), []string{"app/a", "app/b", "app/c", "app/d", "app/e"}
		w.inRingkv(value, keys...)
		w.consul.maxTxn = 1000
		g.want(releaseApp, http.StatusConflict, "app/a", "txn_max_req_len")
		w.consul.maxTxn = 4000
		g.ok(releaseApp)
		for _, key := range keys {
			g.wantValue(key, value)
		}
	})
}
