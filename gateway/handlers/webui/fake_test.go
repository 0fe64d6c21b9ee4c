package webui_test

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A fake is an in-memory coordinator with history, for keys in one folder.
type fake struct {
	kv.Store // nil: the page calls only the methods below

	mu     sync.Mutex // guards what follows
	clock  *record.Clock
	ago    time.Duration          // how far the clock is set back
	lines  map[string][]asof.Line // by key, oldest first
	since  time.Time              // start of the retained history
	err    error                  // returned by all history queries
	denies bool                   // refuses all writes as unauthorized
}

func newFake() *fake {
	f := &fake{lines: map[string][]asof.Line{}, since: time.Now().Add(-5 * time.Hour)}
	f.clock = record.NewClock(func() time.Time { return time.Now().Add(-f.ago) }, 1, time.Second)
	return f
}

func always(record.Record) bool { return true }

// Get implements kv.Store.
func (f *fake) Get(_ context.Context, key string, _ coordinator.ReadOptions) (
	record.Record, error,
) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.newest(key), nil
}

func (f *fake) newest(key string) record.Record {
	lines := f.lines[key]
	if len(lines) == 0 {
		return record.Record{}
	}
	l := lines[len(lines)-1]
	return record.Record{Key: key, Version: l.Version, Deleted: l.Deleted, Type: string(l.Type),
		Flags: l.Flags, Value: l.Value}
}

// Replace implements kv.Store, whose handlers keep no record.
func (f *fake) Replace(ctx context.Context, rec record.Record, _ func(record.Record) bool) (record.Version, error) {
	return f.PutIf(ctx, rec, always)
}

// PutIf implements kv.Store.
func (f *fake) PutIf(_ context.Context, rec record.Record, holds coordinator.Condition) (
	v record.Version, err error,
) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.denies {
		return v, &consulacl.Error{Err: consulacl.ErrDenied, Detail: "this needs another token"}
	}
	if !holds(f.newest(rec.Key)) {
		return v, &coordinator.Error{Err: coordinator.ErrPreconditionFailed, NoEffect: true}
	}
	v = f.clock.Next(record.Version{})
	f.lines[rec.Key] = append(f.lines[rec.Key], asof.Line{Key: rec.Key, Version: v,
		Deleted: rec.Deleted, Type: []byte(rec.Type), Flags: rec.Flags,
		Value: rec.Value, Size: len(rec.Value)})
	return v, nil
}

func (f *fake) deny(denies bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.denies = denies
}

// Delete implements kv.Store.
func (f *fake) Delete(ctx context.Context, key string) (record.Version, bool, error) {
	return f.DeleteIf(ctx, key, always)
}

// DeleteIf implements kv.Store.
func (f *fake) DeleteIf(ctx context.Context, key string, holds coordinator.Condition) (
	v record.Version, deleted bool, err error,
) {
	v, err = f.PutIf(ctx, record.Record{Key: key, Deleted: true}, holds)
	return v, err == nil, err
}

// Changes implements historyquery.Source for queries about one key.
func (f *fake) Changes(_ context.Context, q asof.Query) (
	found []asof.Line, _ *asof.Place, _ error,
) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil {
		return nil, nil, f.err
	}
	if record.At(f.since).After(q.From) {
		return nil, nil, &asof.TooOld{Since: f.since}
	}
	for _, l := range f.lines[q.Key] {
		if l.Version.After(q.To) {
			break
		}
		if !l.Version.After(q.From) {
			found = nil // replaced by then
		}
		found = append(found, l)
	}
	return found, nil, nil
}

// names serves the key list, as /v1/kv/?keys does.
func (f *fake) names(w http.ResponseWriter, r *http.Request) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	folder := strings.TrimPrefix(r.URL.Path, "/v1/kv/")
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(f.lines)),
		func(key string) bool { return !strings.HasPrefix(key, folder) || !f.newest(key).Exists() })
	if len(names) == 0 {
		w.Header().Set("X-Consul-Index", "1")
		w.WriteHeader(http.StatusNotFound)
		return nil
	}
	return json.NewEncoder(w).Encode(names)
}
