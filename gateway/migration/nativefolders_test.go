package migration_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	consul "github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/record"
)

func (o fakeOwn) HasKeys(_ context.Context, folder string) (bool, uint64, error) {
	if folder == "denied/" { // as under enable_key_list_policy
		return false, 0, errDenied
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for key := range o.pairs {
		if strings.HasPrefix(key, folder) {
			return true, o.index, nil
		}
	}
	return false, o.index, nil
}

func TestATopFolderThatOnlyRingkvHasCountsAsAdopted(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("ours", "app/a", "app/b/c", "jobs/a")
		w.inConsul("theirs", "web/a", "apple")
		other, g := w.gateway(""), w.lazyGateway("*")
		entry := g.trap("change "+record.FoldersKey, 2)
		first := g.startUntil(entry, "GET /v1/kv/web/a")
		other.ok("PUT /v1/kv/app/d meanwhile")
		entry.resume()
		first.want(http.StatusOK)
		for key, value := range map[string]string{"app/a": "ours", "jobs/a": "ours", "app/d": "meanwhile", "apple": "theirs"} {
			g.wantValue(key, value)
		}
		if entry := w.table().Folders["app/"]; !entry.IsAdopted() || !entry.Since.IsZero() {
			t.Errorf("the entry of app/ is %+v, want an adoption that limits no history", entry)
		}
		w.inConsul("direct", "jobs/late")
		g.ok("GET /folders", "jobs/late")
		g.ok(releaseApp)
		g.wantValue("app/a", "ours")
	})
}

func TestNoFolderIsAdoptedBesideAConflict(t *testing.T) {
	for _, conflict := range []string{"web/ours", "top-level", "denied/a"} {
		inWorld(t, func(w *world) {
			w.inRingkv("ours", "app/a", conflict)
			w.inConsul("theirs", "web/a")
			g := w.lazyGateway("*")
			g.want("GET /folders", http.StatusServiceUnavailable, "would hide", conflict, "restart this gateway")
			if folders := w.table().Folders; len(folders) > 0 {
				t.Errorf("beside %s, the table has %v", conflict, folders)
			}
		})
	}
}

func TestAnAdoptionStopsIfItsTokenCannotSeeALockDelay(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.consul.deniesLocks = true
		a.ok(adoptApp + "&plan")
		w.consul.put(consul.KVPair{Key: "app/lock", LockIndex: 1})
		a.want(adoptApp, http.StatusForbidden, "lock delay")
		if entry := w.table().Folders["app/"]; entry.IsAdopted() {
			t.Error("the folder has moved")
		}
	})
}
