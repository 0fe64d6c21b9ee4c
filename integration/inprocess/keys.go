package inprocess

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
)

// Keys maps keys to their values.
type Keys = load.KeySet

// NumberedKeys returns n keys below a prefix, which all have one value.
func NumberedKeys(prefix string, n int, value string) Keys {
	return load.NumberedKeys(prefix, n, value)
}

// Store puts keys through a gateway.
func (c *Cluster) Store(t testing.TB, gateway string, keys Keys) {
	t.Helper()
	for key, value := range keys {
		if r := c.Client.Put(t.Context(), c.Address(t, gateway), key, value); r.Status != 200 {
			t.Fatalf("PUT %s at %s = %v", key, gateway, r)
		}
	}
}

// ExpectKeys checks that a gateway lists exactly these keys below a prefix.
func (c *Cluster) ExpectKeys(t testing.TB, gateway, prefix string, want Keys) {
	t.Helper()
	got, _, err := load.ListKeys(c.ConsulClient(t, c.Address(t, gateway)).KV(), prefix, nil)
	if err = cmp.Or(err, want.Differences(got)); err != nil {
		t.Fatalf("%s lists %s: %v", gateway, prefix, err)
	}
}

// A FolderWatcher follows a folder by blocking queries, and remembers each list that it has got.
type FolderWatcher struct {
	mu    sync.Mutex // guards lists
	lists []Keys
}

// WatchFolder follows a prefix at a gateway until the test ends.
func (c *Cluster) WatchFolder(t testing.TB, gateway, prefix string) *FolderWatcher {
	w, kv := &FolderWatcher{}, c.ConsulClient(t, c.Address(t, gateway)).KV()
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() { w.follow(t.Context(), kv, prefix) })
	return w
}

func (w *FolderWatcher) follow(ctx context.Context, kv *api.KV, prefix string) {
	for index := uint64(0); ctx.Err() == nil; {
		keys, meta, err := load.ListKeys(kv, prefix, (&api.QueryOptions{WaitIndex: index}).WithContext(ctx))
		if err != nil {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		index = meta.LastIndex
		w.mu.Lock()
		w.lists = append(w.lists, keys)
		w.mu.Unlock()
	}
}

// Await waits until the last list has exactly these keys.
func (w *FolderWatcher) Await(t testing.TB, want Keys) {
	t.Helper()
	load.Eventually(t, Patience, "the watcher has the keys", func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.lists) == 0 {
			return errors.New("it has no list")
		}
		return want.Differences(w.lists[len(w.lists)-1])
	})
}

// ExpectOnly checks that each list so far was one of these.
func (w *FolderWatcher) ExpectOnly(t testing.TB, allowed ...Keys) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, got := range w.lists {
		if !slices.ContainsFunc(allowed, func(want Keys) bool { return maps.Equal(got, want) }) {
			t.Errorf("list %d of the watcher has %d keys: %v", i, len(got), allowed[len(allowed)-1].Differences(got))
		}
	}
}
