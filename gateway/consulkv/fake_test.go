package consulkv

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
	"ringkv/gateway/watch"
)

// A fake is a Store and a Watcher over a map.
type fake struct {
	// before, where it is set, is called first by each operation; an error ends it.
	before func(op, key string) error

	mu      sync.Mutex // guards what follows
	clock   *record.Clock
	records map[string]record.Record
	changed chan struct{} // closed by the next change
	watches []func()      // called by the next change
}

func newFake() *fake {
	return &fake{clock: record.NewClock(time.Now, 7, time.Second),
		records: map[string]record.Record{}, changed: make(chan struct{})}
}

func (f *fake) call(op, key string) error {
	if f.before == nil {
		return nil
	}
	return f.before(op, key)
}

func (f *fake) Get(
	_ context.Context, key string, _ coordinator.ReadOptions,
) (record.Record, error) {
	if err := f.call("get", key); err != nil {
		return record.Record{}, err
	}
	r, _ := f.now(key)
	return r, nil
}

// now returns what the key holds, and a channel that is closed when anything changes.
func (f *fake) now(key string) (record.Record, chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.records[key], f.changed
}

func (f *fake) Change(
	_ context.Context, key string, change func(held record.Record) *record.Record,
) (before, after record.Record, err error) {
	if err := f.call("change", key); err != nil {
		return before, after, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	before = f.records[key]
	next := change(before)
	if next == nil {
		return before, before, nil
	}
	after = *next
	after.Key, after.Version = key, f.clock.Next(before.Version)
	f.records[key] = after
	for _, tell := range f.watches {
		tell()
	}
	f.watches = nil
	close(f.changed)
	f.changed = make(chan struct{})
	return before, after, nil
}

// ChangeWithIntent and Transact let their functions read other keys, so they are right for one client only.
func (f *fake) ChangeWithIntent(ctx context.Context, key string, _ coordinator.Intent,
	change func(record.Record) (*record.Record, error)) (before, after record.Record, err error) {
	held, _ := f.now(key)
	next, err := change(held)
	if err != nil {
		return held, held, err
	}
	return f.Change(ctx, key, func(record.Record) *record.Record { return next })
}

func (f *fake) Transact(_ context.Context, t coordinator.Transaction) (v record.Version, err error) {
	if err := f.call("transact", strings.Join(t.Keys, " ")); err != nil {
		return v, err
	}
	held := map[string]record.Record{}
	for _, key := range t.Keys {
		held[key], _ = f.now(key)
	}
	changes, err := t.Decide(held)
	if err != nil || len(changes) == 0 {
		return v, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	v = f.clock.Next(record.Version{})
	for _, rec := range changes {
		rec.Version = v
		f.records[rec.Key] = rec
	}
	return v, nil
}

func (f *fake) Replace(ctx context.Context, rec record.Record,
	keep func(present record.Record) bool) (record.Version, error) {
	_, after, err := f.Change(ctx, rec.Key, func(held record.Record) *record.Record {
		if keep(held) {
			return nil
		}
		return &rec
	})
	return after.Known(), err
}

func (f *fake) Put(ctx context.Context, rec record.Record) (record.Version, error) {
	return f.Replace(ctx, rec, func(record.Record) bool { return false })
}

func (f *fake) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (
	record.Version, error,
) {
	ok := false
	_, after, err := f.Change(ctx, rec.Key, func(held record.Record) *record.Record {
		if ok = holds(held); !ok || rec.Deleted && !held.Exists() {
			return nil
		}
		return &rec
	})
	if err == nil && !ok {
		err = &coordinator.Error{Err: coordinator.ErrPreconditionFailed, NoEffect: true}
	}
	return after.Known(), err
}

func (f *fake) Delete(ctx context.Context, key string) (record.Version, bool, error) {
	return f.DeleteIf(ctx, key, func(record.Record) bool { return true })
}

func (f *fake) DeleteIf(ctx context.Context, key string, holds coordinator.Condition) (
	record.Version, bool, error,
) {
	before, _ := f.now(key)
	v, err := f.PutIf(ctx, record.Record{Key: key, Deleted: true}, holds)
	return v, before.Exists() && err == nil, err
}

func (f *fake) List(_ context.Context, prefix, after string, limit int,
	opt coordinator.ReadOptions) (coordinator.Page, error) {
	if err := f.call("list", prefix); err != nil {
		return coordinator.Page{}, err
	}
	keys, _ := f.list(prefix)
	from, found := slices.BinarySearchFunc(keys, after,
		func(k coordinator.Listed, key string) int { return strings.Compare(k.Key, key) })
	if found {
		from++
	}
	keys = slices.DeleteFunc(keys[from:], func(k coordinator.Listed) bool { return opt.Skip != nil && opt.Skip(k.Key) })
	if opt.Values {
		f.mu.Lock()
		defer f.mu.Unlock()
		for i := 0; i < len(keys); i += 2 { // the others don't come along
			rec := f.records[keys[i].Key]
			keys[i].Record = &rec
		}
	}
	ordered := slices.ContainsFunc(keys, func(k coordinator.Listed) bool { return record.IsSemaphoreKey(k.Key) })
	if len(keys) <= limit {
		return coordinator.Page{Keys: keys, Ordered: ordered}, nil
	}
	return coordinator.Page{Keys: keys[:limit], Next: keys[limit-1].Key, Ordered: ordered}, nil
}

func (f *fake) list(prefix string) ([]coordinator.Listed, chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var keys []coordinator.Listed
	for _, key := range slices.Sorted(maps.Keys(f.records)) {
		if r := f.records[key]; strings.HasPrefix(key, prefix) && r.Exists() {
			keys = append(keys, coordinator.Listed{Key: key, Version: r.Known()})
		}
	}
	return keys, f.changed
}

// A fakeWatcher waits for changes of a fake.
type fakeWatcher struct{ of *fake }

func (w fakeWatcher) Key(
	ctx context.Context, key string, done func(record.Record) bool,
) (record.Record, error) {
	for {
		r, changed := w.of.now(key)
		if done(r) {
			return r, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return r, nil
		}
	}
}

func (w fakeWatcher) List(
	ctx context.Context, prefix string, done func(watch.Summary) bool,
) (watch.Summary, error) {
	for {
		keys, changed := w.of.list(prefix)
		var list watch.Summary
		for _, k := range keys {
			list.Add(k.Key, k.Version)
		}
		if done(list) {
			return list, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return list, nil
		}
	}
}
