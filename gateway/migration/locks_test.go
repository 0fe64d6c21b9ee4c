package migration_test

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/gateway/migration/internal/mover"
	"ringkv/hashring/protocol/record"
)

const (
	first  = "adf4238a-882b-9ddc-4a9d-5b6758e4159e"
	second = "bdf4238a-882b-9ddc-4a9d-5b6758e4159e"
)

func TestHeldLocksMoveThereAndBack(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		large := []byte(strings.Repeat("x", mover.MaxTxnBytes))
		for _, key := range []string{"app/kept", "app/passed", "app/released"} {
			w.consul.put(consul.KVPair{Key: key, Session: first, LockIndex: 3})
		}
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp)
		if w.nodes.Held("app/kept").Holder() != "" {
			t.Error("a holder was copied before the folder was closed")
		}
		w.consul.put(consul.KVPair{Key: "app/late", Session: first, LockIndex: 1, Value: large})
		drain.resume()
		move.want(http.StatusOK)
		want := record.Lock{Session: first, Index: 3, Delete: true, Delay: time.Second}
		if got := w.nodes.Held("app/kept").Lock; got == nil || *got != want {
			t.Errorf("the lock is %+v, want %+v", got, want)
		}

		b.ok("PUT /v1/kv/app/late?acquire="+second, "false")
		b.ok("PUT /v1/kv/app/released?release="+first, "true")
		b.ok("PUT /v1/kv/app/passed?release="+first, "true")
		b.ok("PUT /v1/kv/app/passed?acquire="+second, "true")
		b.ok("PUT /v1/kv/app/new?acquire="+second+" "+string(large), "true")
		a.ok(releaseApp)
		for key, want := range map[string]string{"app/kept": first, "app/late": first, "app/passed": second,
			"app/released": "", "app/new": second} {
			if got, found := w.consul.pairs[key]; !found || got.Session != want {
				t.Errorf("%s is held by %q in Consul, want %q", key, got.Session, want)
			}
		}
	})
}

func TestASessionThatEndsDuringAnAdoptionKeepsItsLockDelay(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.consul.put(consul.KVPair{Key: "app/lock", Session: first, LockIndex: 1})
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adoptApp)
		delete(w.consul.pairs, "app/lock")
		w.consul.delayed["app/lock"] = true
		drain.resume()
		move.want(http.StatusConflict, "app/lock", "lock delay")
	})
}

func TestFreeingAnOldCopyIsNoWriteOfAForgottenClient(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.consul.put(consul.KVPair{Key: "app/lock", Session: first, LockIndex: 3})
		a.ok(adoptApp)
		for count, pair := range map[string]consul.KVPair{"0": {LockIndex: 3}, "1": {LockIndex: 4}} {
			pair.Key = "app/lock"
			w.consul.put(pair)
			a.ok("GET /folders", `"written_in_consul_count": `+count)
		}

		a.releaseKeepingCopies()
		time.Sleep(time.Second)
		if _, _, err := a.store.Change(t.Context(), "app/lock", func(held record.Record) *record.Record {
			held.Lock.Delete = false
			return held.AfterSessionEnd(first, time.Now())
		}); err != nil {
			t.Fatal(err)
		}
		if text := a.ok("GET /folders").Body.String(); strings.Contains(text, "written_in_ringkv") {
			t.Error(text)
		}
	})
}

func fencedWrite(lock, key string) string {
	return `PUT /v1/txn [{"KV":{"Verb":"check-session","Key":"` + lock + `","Session":"` + first + `"}},` +
		`{"KV":{"Verb":"set","Key":"` + key + `"}}]`
}

func TestNoMoveCutsWritesOffFromTheirLock(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		for _, lock := range []string{"vault/core/lock", "leader/a", "job/lock"} {
			w.consul.put(consul.KVPair{Key: lock, Session: first})
		}
		b.ok(fencedWrite("vault/core/lock", "vault/core/leader/1"))
		b.ok(fencedWrite("leader/a", "data/a/x/1"))
		b.ok(fencedWrite("leader/a", "data/a/y/1"))
		b.ok(fencedWrite("job/lock", "job/state"))
		b.count("")
		if b.ok(fencedWrite("leader/a", "data/a/z/1")); b.count("change "+record.FoldersKey) > 0 {
			t.Error("a transaction that adds no tie has written the table")
		}
		const adopt, release = "POST /folders?to=ringkv&folder=", "POST /folders?to=consul&folder="
		for folder, lock := range map[string]string{"vault/logical/": "vault/core/lock", "vault/core/": "vault/core/lock",
			"leader/": "leader/a", "data/": "leader/a", "data/a/new/": "leader/a"} {
			a.want(adopt+folder, http.StatusConflict, lock, "-split")
			a.ok(adopt+folder+"&split&plan", lock, `"separated_locks_count": 1`)
		}
		if plan := a.ok(adopt + "vault/&split&plan").Body.String(); strings.Contains(plan, "separated_locks") {
			t.Errorf("a lock that moves with its keys counts as separated: %s", plan)
		}
		for _, folder := range []string{"data/b/", "job/", "vault/", "leader/&split", "data/"} {
			a.ok(adopt + folder)
		}
		b.ok(fencedWrite("vault/core/lock", "vault/logical/a"))
		a.want(release+"vault/sys/", http.StatusConflict, `move all of \"vault/\"`)
		b.want(fencedWrite("data/none", "job/a"), http.StatusConflict) // a failure ties nothing
		a.ok(release + "job/")
		a.ok(release)
	})
}

func TestTiesAreBounded(t *testing.T) {
	name := strings.Repeat("x", httpapi.MaxKey-10)
	var all ownership.Ties
	for c := 'a'; c <= 'z'; c++ {
		if more := migration.WidenTies(all, consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVLock, Key: name + string(c)}},
			{KV: &consul.KVTxnOp{Verb: consul.KVSet, Key: "data/a"}}}); more != nil {
			all = more
		}
	}
	if len(all) != migration.MaxTieBytes/len(name) {
		t.Errorf("%d ties were noted", len(all))
	}
}

func TestAPlanNamesAllObstacles(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.inConsul("1", "app/"+strings.Repeat("x", httpapi.MaxKey), "app/\xff")
		w.consul.put(consul.KVPair{Key: "app/lock", LockIndex: 1})
		w.consul.delayed["app/lock"], a.others = true, []string{"g9"}
		a.ok(adoptApp+"&plan&obstacles", "g9", "1028 bytes", "UTF-8", "lock delay", `"obstacle_count": 4`)
		a.want(adoptApp+"&plan", http.StatusConflict, "g9")
	})
}

func TestALongKeyThatIsConsulsIsPassedOn(t *testing.T) {
	withApp(t, func(_ *world, a, _ *gateway) {
		key := "app/" + strings.Repeat("x", httpapi.MaxKey)
		a.ok("PUT /v1/kv/" + key + " 1")
		a.wantValue(key, "1")
		a.ok("DELETE /v1/kv/" + key)
		a.ok(adoptApp)
		a.want("PUT /v1/kv/"+key+" 1", http.StatusBadRequest, "1024 bytes")
	})
}

func TestManyMovedLocksHideNoWriteOfAForgottenClient(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		for i := range 200 {
			w.consul.put(consul.KVPair{Key: fmt.Sprint("app/lock", i), Session: first, LockIndex: 1})
		}
		a.ok(adoptApp)
		w.inConsul("forgotten", "app/a", "app/lock0")
		w.consul.put(consul.KVPair{Key: "app/newlock", LockIndex: 1, CreateIndex: w.consul.index + 1})
		a.ok("GET /folders", `"written_in_consul_count": 3`)
		a.ok(releaseApp+"&plan", `"written_in_consul_count": 3`)
	})
}

// Terraform saves its state by a compare-and-set with the index that it read at the start of its run.
func TestNoMoveDuringARunOfTerraform(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		w.consul.put(consul.KVPair{Key: "app/job/.lock", Session: second, LockIndex: 1}) // of consul lock
		w.consul.put(consul.KVPair{Key: "app/prod/.lock", Session: first, LockIndex: 1})
		w.inConsul("{}", "app/prod", "app/prod/.lockinfo")
		a.want(adoptApp, http.StatusConflict, "Terraform", "app/prod/.lock")
		w.consul.put(consul.KVPair{Key: "app/prod/.lock", LockIndex: 1}) // it was killed
		a.ok(adoptApp)

		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, releaseApp)
		b.ok("PUT /v1/kv/app/prod/.lock?acquire="+first, "true")
		drain.resume()
		move.want(http.StatusConflict, "Terraform")
		b.ok("PUT /v1/kv/app/prod/.lock?release="+first, "true")
		a.ok(releaseApp)
	})
}

func TestAPlanNamesEachLockDelay(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		for _, key := range []string{"app/x", "app/y", "app/z"} {
			w.consul.put(consul.KVPair{Key: key, LockIndex: 1})
			w.consul.delayed[key] = key != "app/x"
		}
		a.ok(adoptApp+"&plan&obstacles", "app/y", "app/z", `"obstacle_count": 2`)
	})
}

func TestWhatATransactionTies(t *testing.T) {
	for _, c := range []struct {
		lock  string
		other consul.KVTxnOp
		want  ownership.Ties
	}{
		{"job/lock", consul.KVTxnOp{Verb: consul.KVDeleteTree, Key: "job/"}, ownership.Ties{"job/lock": "job/"}},
		{"job/lock", consul.KVTxnOp{Verb: consul.KVGetTree, Key: "job/s"}, ownership.Ties{"job/lock": "job/"}},
		{"score/lock", consul.KVTxnOp{Verb: consul.KVSet, Key: "score/a"}, nil},
		{"a/b/core/lock", consul.KVTxnOp{Verb: consul.KVSet, Key: "a/b/core/a"}, ownership.Ties{"a/b/core/lock": "a/b/"}},
	} {
		ops := consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVCheckSession, Key: c.lock}}, {KV: &c.other}}
		if got := migration.WidenTies(nil, ops); !maps.Equal(got, c.want) {
			t.Errorf("%s with %s %s ties %v, want %v", c.lock, c.other.Verb, c.other.Key, got, c.want)
		}
	}
}

func TestATieThatReachesBeyondTheFlagGetsAdviceThatCanBeFollowed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.put(consul.KVPair{Key: "app/lock", Session: first})
		g := w.gateway("app/,web/")
		g.ok(fencedWrite("app/lock", "app/x/a"))
		g.ok(fencedWrite("app/lock", "web/a"))
		g.ok("POST /folders?to=ringkv&folder=")
		g.want("POST /folders?to=consul&folder=", http.StatusConflict, "only a part of those can move", "-split")
		g.ok("POST /folders?to=consul&folder=&split")
	})
}

func TestTheHolderThatAFailedReleaseLeavesBlocksNoLaterOne(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		b.ok("PUT /v1/kv/app/lock?acquire="+first, "true")
		a.startUntil(a.beforeStep(switchStep), releaseApp) // and there it dies
		b.ok("PUT /v1/kv/app/lock?release="+first, "true")
		b.ok("PUT /v1/kv/app/lock?acquire="+second, "true")
		if b.ok(releaseApp); w.consul.pairs["app/lock"].Session != second {
			t.Errorf("Consul has %+v", w.consul.pairs["app/lock"])
		}

		b.ok(adoptApp)
		w.consul.txn(consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVDelete, Key: "app/lock"}}})
		for range 2 { // a forgotten client creates the lock, and takes it again
			w.consul.txn(consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVLock, Key: "app/lock", Session: first}}})
			b.want(releaseApp, http.StatusConflict, "holds the old copy")
			w.consul.txn(consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVUnlock, Key: "app/lock", Session: first}}})
		}
	})
}
