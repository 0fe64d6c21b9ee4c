package consulkv

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// largeFolder is a number of keys whose tombstones a node writes in the background.
const largeFolder = 5000

func TestARecursiveDeleteEndsLocksAndKeepsLockDelays(t *testing.T) {
	f, until := clustertest.NewStore(t), time.Now().Add(time.Minute)
	f.Seed(record.Record{Key: "f/held", Lock: &record.Lock{Session: "s"}},
		record.Record{Key: "f/delayed", Lock: &record.Lock{Until: until.UnixMilli()}})
	if w := do(newRouter(t, f, Options{}), "DELETE", "f/?recurse", ""); w.Code != 200 || len(f.Keys()) > 0 {
		t.Fatalf("DELETE = %d %s, and %q are left", w.Code, w.Body, f.Keys())
	}
	if held, delayed := f.Held("f/held"), f.Held("f/delayed"); held.Holder() != "" || !delayed.Delayed(time.Now()) {
		t.Errorf("the locks are %+v and %+v, want none and a lock delay", held.Lock, delayed.Lock)
	}
}

// The key appears after the dry run has authorized the folder.
func TestADeletionDoesNothingOnceItFindsAKeyThatTheTokenMayNotWrite(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("app/a", "app/b")
	r, consul := withRights(t, f)
	consul.KeyByKey = true // otherwise the rule alone stops the deletion
	f.Before(func(op clustertest.Op, _ string) error {
		if op == clustertest.DeleteTree {
			f.Fill("app/secret")
		}
		return nil
	})
	w := do(r, "DELETE", "app/?recurse&token=app", "")
	if left := f.Keys(); w.Code != 403 || len(left) != 3 {
		t.Errorf("DELETE = %d %s, and %q are left, want 403 and all keys", w.Code, w.Body, left)
	}
}

type closedMigration struct{ allInRingkv }

func (closedMigration) FenceTree(_ context.Context, _ string, t coordinator.TreeDeletion) coordinator.TreeDeletion {
	t.Decide = func([]string) ([]string, error) { return nil, errors.New("the keys are moving") }
	return t
}

func TestAMigrationStopsARecursiveDelete(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill("f/a", "f/b")
	w := do(newRouter(t, f, Options{Migration: closedMigration{}}), "DELETE", "f/?recurse", "")
	if left := f.Keys(); w.Code != 500 || len(left) != 2 {
		t.Errorf("DELETE = %d %s, and %q are left, want an error and all keys", w.Code, w.Body, left)
	}
}

func TestDuringAnUpgradeOnlyASmallFolderIsDeleted(t *testing.T) {
	f := clustertest.NewStore(t)
	f.Fill(append(numbered("large/%04d", record.MaxTransactionKeys+1), "small/a", "small/b")...)
	f.Before(func(op clustertest.Op, _ string) error {
		if op == clustertest.DeleteTree {
			return coordinator.ErrUpgrading
		}
		return nil
	})
	r := newRouter(t, f, Options{})
	if w := do(r, "DELETE", "small/?recurse", ""); w.Code != 200 {
		t.Errorf("the small folder gets %d %s", w.Code, w.Body)
	}
	if w := do(r, "DELETE", "large/?recurse", ""); w.Code != 500 || !strings.Contains(w.Body.String(), "finish the upgrade") {
		t.Errorf("the large folder gets %d %s", w.Code, w.Body)
	}
	if left := f.Keys(); len(left) != record.MaxTransactionKeys+1 {
		t.Errorf("%d keys are left, want all of the large folder", len(left))
	}
}

// The parent is cached, and is read from the nodes' change feeds.
func TestWatchersAndListsSeeAFolderGoAtOnce(t *testing.T) {
	tier.CI(t)
	for _, size := range []int{3, largeFolder} {
		synctest.Test(t, func(t *testing.T) {
			f := clustertest.NewStore(t)
			keys := numbered("f/%04d", size)
			f.Fill(append(keys, "g")...)
			r := newRouter(t, f, Options{})
			var watchers sync.WaitGroup
			for query, want := range map[string]string{"?keys": `["g"]`, "?keys&separator=/": `["g"]`, keys[size-1] + "?raw": ""} {
				index := do(r, "GET", query, "").Header().Get("X-Consul-Index")
				watchers.Go(func() {
					began := time.Now()
					if w := do(r, "GET", query+"&index="+index, ""); w.Body.String() != want || time.Since(began) > 2*time.Second {
						t.Errorf("of %d keys, %s gets %d %.80s after %v", size, query, w.Code, w.Body, time.Since(began))
					}
				})
			}
			time.Sleep(time.Second)
			if w := do(r, "DELETE", "f/?recurse", ""); w.Code != 200 {
				t.Errorf("DELETE = %d %s", w.Code, w.Body)
			}
			watchers.Wait()
			f.Fill(keys[size-1])
			time.Sleep(time.Minute)
			if got := f.Keys(); !slices.Equal(got, []string{keys[size-1], "g"}) {
				t.Errorf("of %d keys, %d are left, want the one that was written afterwards, and g", size, len(got))
			}
		})
	}
}
