//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
)

// A fakeVault is a storage in memory that can misbehave.
type fakeVault struct {
	mu     sync.Mutex
	values map[string][]byte
	// onWrite says whether a write takes effect, and what the client hears.
	onWrite func() (isApplied bool, err error)
}

func newFakeVault(keys int, onWrite func() (bool, error)) (*fakeVault, vaultClient) {
	f := &fakeVault{values: map[string][]byte{"core/lock": nil}, onWrite: onWrite}
	for n := range keys {
		f.values[vaultKey(n)] = vaultValue(n, initial)
	}
	return f, vaultClient{storage: f, ledger: newVaultLedger(keys)}
}

func (f *fakeVault) Write(_ context.Context, w load.VaultWrite) error {
	isApplied, err := f.onWrite()
	f.mu.Lock()
	defer f.mu.Unlock()
	if isApplied && w.Value == nil {
		delete(f.values, w.Key)
	} else if isApplied {
		f.values[w.Key] = w.Value
	}
	return err
}

func (f *fakeVault) Read(_ context.Context, key string) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.values[key], nil
}

func (f *fakeVault) serveList(w http.ResponseWriter, r *http.Request) {
	type entry struct {
		Key   string
		Value []byte
	}
	var entries []entry
	for key, value := range f.values {
		if strings.HasPrefix("/v1/kv/"+vaultFolder+key, r.URL.Path) {
			entries = append(entries, entry{vaultFolder + key, value})
		}
	}
	switch {
	case len(entries) == 0:
		w.WriteHeader(http.StatusNotFound)
	case r.URL.Query().Has("keys"):
		json.NewEncoder(w).Encode(slices.Collect(maps.Keys(f.values)))
	default:
		json.NewEncoder(w).Encode(entries)
	}
}

func (f *fakeVault) serveExport(w http.ResponseWriter, _ *http.Request) {
	for key, value := range f.values {
		w.Write(keyfile.AppendLine(nil, record.Record{Key: vaultFolder + key, Value: value}))
	}
}

func TestVaultKeysHaveTheDocumentedSize(t *testing.T) {
	name, value := vaultFolder+vaultKey(largeVaultKeys), vaultValue(1, initial)
	if len(name) != vaultNameBytes || len(value) != 500 {
		t.Errorf("%s has %d bytes, and a value %d, want %d and 500", name, len(name), len(value), vaultNameBytes)
	}
}

func TestEachVaultKeyIsInOnePiece(t *testing.T) {
	for keys, want := range map[int]int{smallVaultKeys: 16, largeVaultKeys: 256, 100 * largeVaultKeys: 4096} {
		pieces := vaultPieces(keys)
		for n := range 50 {
			key := vaultFolder + vaultKey(n)
			others := slices.DeleteFunc(slices.Clone(pieces), func(prefix string) bool { return strings.HasPrefix(key, prefix) })
			if len(pieces) != want || len(others) != want-1 {
				t.Fatalf("%s is in %d of %d pieces, want 1 of %d", key, len(pieces)-len(others), len(pieces), want)
			}
		}
	}
}

func TestTheVaultClientTellsLostWritesFromFailedOnes(t *testing.T) {
	for name, c := range map[string]struct {
		isApplied bool
		err       error
		isStale   bool
	}{
		"acknowledged":        {true, nil, false},
		"failed":              {false, errors.New("no quorum"), false},
		"failed, but applied": {true, errors.New("timeout"), false},
		"lost":                {false, nil, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, client := newFakeVault(10, func() (bool, error) { return c.isApplied, c.err })
			seen := client.during(t.Context(), func() {})
			if (seen.stale != nil) != c.isStale || !errors.Is(seen.err(), c.err) {
				t.Errorf("%s: the stale read is %v, and the failure %v", name, seen.stale, seen.err())
			}
		})
	}
}

func TestBlockedWritesDontSlowTheVaultClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocked = 5 * time.Second
		_, client := newFakeVault(10, func() (bool, error) {
			time.Sleep(blocked)
			return false, errors.New("timeout")
		})
		seen := client.during(t.Context(), func() {})
		if _, writes := client.ledger.counts(); writes < 200 || writes > 201 || seen.longest != blocked {
			t.Errorf("got %d writes in two seconds, the longest of %v, want 200 and %v", writes, seen.longest, blocked)
		}
	})
}

func TestTheComparisonOfAVaultFindsEachDifference(t *testing.T) {
	for want, corrupt := range map[string]func(values map[string][]byte){
		"":                     func(map[string][]byte) {},
		"is missing":           func(values map[string][]byte) { delete(values, vaultKey(0)) },
		"stale or wrong value": func(values map[string][]byte) { values[vaultKey(1)] = vaultValue(1, initial) },
		"after its deletion":   func(values map[string][]byte) { values[vaultKey(2)] = vaultValue(2, initial) },
		"has never written":    func(values map[string][]byte) { values[vaultKey(3)] = vaultValue(3, initial) },
		"has 4 keys, want 3":   func(values map[string][]byte) { values["other"] = nil },
	} {
		store, client := newFakeVault(2, nil)
		store.values[vaultKey(1)] = vaultValue(1, 7)
		client.ledger.total = 3
		client.ledger.states = map[int]keyState{1: {acknowledged: 7, sent: 7}, 2: {acknowledged: absent, sent: absent}}
		corrupt(store.values)
		for _, read := range []vaultReader{serve(t, store.serveList).listVault, serve(t, store.serveExport).exportVault} {
			_, err := client.ledger.compare(t.Context(), read)
			if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	}
}

func TestALostWriteInTheOtherMountIsFound(t *testing.T) {
	for _, isLost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			store, _ := newFakeVault(3, func() (bool, error) { return true, nil })
			other := vaultClient{storage: otherMount{store}, ledger: newEmptyLedger()}
			if seen := other.during(t.Context(), func() {}); seen.stale != nil {
				t.Fatal(seen.stale)
			}
			if isLost {
				maps.DeleteFunc(store.values, func(key string, _ []byte) bool { return strings.Contains(key, "other") })
			}
			if err := other.checkAndEmpty(t.Context()); (err != nil) != isLost || len(store.values) != 4 {
				t.Errorf("lost: %v. The check returns %v, and leaves %d keys, want 4", isLost, err, len(store.values))
			}
		})
	}
}

func TestAResumedMoveMustKeepItsCopies(t *testing.T) {
	for name, c := range map[string]struct {
		planned, copied int
		isResumed       bool
	}{
		"resumed":              {10_500, 11_500, true},
		"planned from scratch": {20_000, 20_000, false},
		"planned in part":      {15_000, 15_000, false},
		"copied from scratch":  {10_500, 20_000, false},
	} {
		m := resumedMove{copied: 10_000, plan: moveCounts{20_000, c.planned}, result: moveCounts{20_000, c.copied},
			writesUntilPlan: 1000, writes: 2000}
		if err := m.check(); (err == nil) != c.isResumed {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
