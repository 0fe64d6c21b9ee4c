package cdc

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// A scriptedStore runs a script in place of a Scan, and has a value of every key.
type scriptedStore struct {
	Store
	script func(page func(upTo string, keys ...string), changed func(key string))
}

func entriesOf(keys ...string) (entries []coordinator.Entry) {
	for _, key := range keys {
		entries = append(entries, coordinator.Entry{Key: key, Version: record.Version{HLC: 1}})
	}
	return entries
}

func (s scriptedStore) Scan(_ context.Context, _ string, opt coordinator.FollowOptions,
	page func([]coordinator.Entry, string) (bool, error)) (_ *coordinator.Cursor, err error) {
	s.script(func(upTo string, keys ...string) {
		if err == nil {
			_, err = page(entriesOf(keys...), upTo)
		}
	}, func(key string) { opt.Changed(entriesOf(key)) })
	return new(coordinator.Cursor), err
}

func (scriptedStore) Get(context.Context, string, coordinator.ReadOptions) (record.Record, error) {
	return record.Record{Version: record.Version{HLC: 1}, Value: []byte("v")}, nil
}

// A copyOfKeys is a Sink that does what a mirror does.
type copyOfKeys struct {
	keys, page map[string]bool // page is nil outside of a page
	after      string
}

func (c *copyOfKeys) BeginPage(after string) error {
	c.page, c.after = map[string]bool{}, after
	return nil
}

func (c *copyOfKeys) Record(rec record.Record) error {
	c.keys[rec.Key] = true
	if c.page != nil {
		c.page[rec.Key] = true
	}
	return nil
}

func (c *copyOfKeys) EndPart(_ context.Context, _ Position, upTo string) error {
	maps.DeleteFunc(c.keys, func(key string, _ bool) bool {
		return c.page != nil && key > c.after && (upTo == "" || key <= upTo) && !c.page[key]
	})
	c.page = nil
	return nil
}

func (*copyOfKeys) Yield(context.Context, time.Duration) error { return nil }

func newCopyingReader(store Store) (*Reader, *copyOfKeys) {
	sink := &copyOfKeys{keys: map[string]bool{}}
	budget := limits.New(prometheus.NewRegistry()).Declare("memory", 1<<20, "bytes", "raise it").Budget(1<<20, "full")
	return NewReader(Source{Store: store, Now: time.Now}, Options{Sink: sink,
		Authorize: func(context.Context, []string) error { return nil }, Memory: budget.Open()}), sink
}

// The first page's range ends in tombstones, up to m. Then k is created, which no later page lists.
func TestAScanSendsAKeyThatIsCreatedAmongTombstonesItHasPassed(t *testing.T) {
	for name, rest := range map[string]func(page func(string, ...string)){
		"the last page follows":      func(page func(string, ...string)) { page("", "z") },
		"more pages follow":          func(page func(string, ...string)) { page("z", "z"); page("") },
		"a page has only tombstones": func(page func(string, ...string)) { page("p"); page("", "z") },
	} {
		store := scriptedStore{script: func(page func(string, ...string), changed func(string)) {
			page("m", "c")
			changed("k")
			rest(page)
		}}
		r, sink := newCopyingReader(store)
		err := r.scan(t.Context())
		if got := slices.Sorted(maps.Keys(sink.keys)); err != nil || !slices.Equal(got, []string{"c", "k", "z"}) {
			t.Errorf("if %s, the copy has %v (%v), want c, k and z", name, got, err)
		}
	}
}
