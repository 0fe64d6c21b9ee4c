package foldercache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// A fake is a Store for one reader. Each call takes a millisecond of fake time.
type fake struct {
	mu      sync.Mutex // guards the rest
	records map[string]record.Record
	clock   uint64
	changed map[string]bool // since the last read; nil if the cursor is lost
	broken  error
	during  func(opt coordinator.FollowOptions) // called by Changes between naming keys and reading them

	calls, values int // that were made; that were sent
}

func newFake() *fake { return &fake{records: map[string]record.Record{}} }

// put stores a value, or deletes the key if that is empty.
func (f *fake) put(key, value string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clock++
	f.records[key] = record.Record{Key: key, Version: record.Version{HLC: f.clock},
		Value: []byte(value), Deleted: value == ""}
	if f.changed != nil {
		f.changed[key] = true
	}
}

func (f *fake) fill(prefix string, keys int) {
	for i := range keys {
		f.put(fmt.Sprintf("%s%05d", prefix, i), strings.Repeat("v", 200))
	}
}

// entries returns some keys. Most of the small values come along if they are wanted.
func (f *fake) entries(keys []string, values bool) (entries []coordinator.Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, key := range keys {
		rec := f.records[key]
		e := coordinator.Entry{Key: key, Stored: rec.Version,
			Ordered: rec.Ordered()}
		if rec.Exists() {
			if e.Version = rec.Version; values && i%50 != 7 {
				e.Record = &rec
				f.values++
			}
		}
		entries = append(entries, e)
	}
	return entries
}

// begin returns the keys that have changed, and whether that is known.
func (f *fake) begin() (changed []string, known bool, err error) {
	defer time.Sleep(time.Millisecond)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.calls++; f.broken != nil {
		return nil, false, f.broken
	}
	changed, known, f.changed = slices.Sorted(maps.Keys(f.changed)), f.changed != nil, map[string]bool{}
	return changed, known, nil
}

func (f *fake) live(prefix string) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f.records)),
		func(key string) bool { return !strings.HasPrefix(key, prefix) || f.records[key].Deleted })
}

func (f *fake) Get(_ context.Context, key string, _ coordinator.ReadOptions) (record.Record, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.values++
	return f.records[key], nil
}

func (f *fake) Scan(_ context.Context, prefix string, opt coordinator.FollowOptions,
	page func([]coordinator.Entry, string) (bool, error)) (*coordinator.Cursor, error) {
	_, _, err := f.begin()
	if opt.Pass != nil {
		opt.Pass.NoteChange() // as the coordinator does for a list whose nodes tell no ages
	}
	keys := f.live(prefix)
	for ; err == nil && len(keys) > 300; keys = keys[300:] {
		opt.Values, err = page(f.entries(keys[:300], opt.Values), keys[299])
	}
	if err == nil {
		_, err = page(f.entries(keys, opt.Values), "")
	}
	return new(coordinator.Cursor), err
}

func (f *fake) Changes(_ context.Context, _ string, since *coordinator.Cursor,
	opt coordinator.FollowOptions) ([]coordinator.Entry, *coordinator.Cursor, error) {
	changed, known, err := f.begin()
	if err == nil && !known {
		err = coordinator.ErrCursorLost
	}
	if f.during != nil {
		f.during(opt)
	}
	return f.entries(changed, opt.Values), since, err
}

// List serves only snapshots, as one page.
func (f *fake) List(_ context.Context, prefix, _ string, _ int, opt coordinator.ReadOptions) (page coordinator.Page, _ error) {
	if opt.Snapshot == nil {
		return page, errors.ErrUnsupported
	}
	for _, e := range f.entries(f.live(prefix), opt.Values) {
		page.Keys = append(page.Keys, coordinator.Listed{Key: e.Key, Version: e.Version, Record: e.Record})
	}
	return page, nil
}

func (f *fake) FirstKey(context.Context, string, string, *coordinator.Cursor, coordinator.ReadOptions) (
	coordinator.Entry, *coordinator.Cursor, error,
) {
	return coordinator.Entry{}, nil, errors.ErrUnsupported
}

var pairs = &Format{Values: true, Append: func(b []byte, name string, rec *record.Record) []byte {
	return fmt.Appendf(b, "%s=%s;", name, rec.Value)
}}

// read returns the present snapshot, after comparing it with the store.
func read(t *testing.T, store *fake, f *Folder) *Snapshot {
	t.Helper()
	s, err := f.Read(t.Context(), f.Now())
	if err != nil {
		t.Fatal(err)
	}
	var want Summary
	var wantText, text []byte
	for _, key := range store.live(f.spec.Prefix) {
		rec := store.records[key]
		want.Keys, want.Hash = want.Keys+1, want.Hash+Hash(key, rec.Version)
		wantText = pairs.Append(wantText, key, &rec)
	}
	for _, c := range s.Chunks {
		text = append(text, c.Encoded...)
	}
	if s.Summary != want || (!s.Oversized && string(text) != string(wantText)) {
		t.Fatalf("the snapshot is %+v in %d bytes, want %+v in %d", s.Summary, len(text), want,
			len(wantText))
	}
	return s
}

func TestAFolderFollowsRandomChanges(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		rng, store := rand.New(rand.NewPCG(1, 2)), newFake()
		c := New(store, 64<<20, nil, nil)
		f := c.Open(Spec{Format: pairs})
		for range 60 {
			first, deletes := rng.IntN(2000), rng.IntN(4)
			for i := range []int{0, 1, 5, 700}[rng.IntN(4)] {
				size := []int{1, 100, 3000}[rng.IntN(3)]
				if rng.IntN(3) < deletes {
					size = 0
				}
				store.put(fmt.Sprintf("%05d", first+i), strings.Repeat("v", size))
			}
			if rng.IntN(5) == 0 {
				store.changed = nil
			}
			read(t, store, f).Release()
		}
		f.Close()
		if time.Sleep(2 * keepIdle); c.used.Load() != 0 || len(c.folders) != 0 {
			t.Errorf("%d bytes of %d folders are left", c.used.Load(), len(c.folders))
		}
	})
}

// A change costs one value and one chunk, also after a lost cursor. A snapshot that is still being
// sent stays as it was, and counts.
func TestAChangeReplacesOneChunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		store.fill("", 10_000)
		c := New(store, 64<<20, nil, nil)
		f := c.Open(Spec{Format: pairs})
		for _, lost := range []bool{false, true} {
			before := read(t, store, f)
			used, values := c.used.Load(), store.values
			if store.put("05000", strings.Repeat("w", 200)); lost {
				store.changed = nil
			}
			after := read(t, store, f)
			fresh := slices.DeleteFunc(slices.Clone(after.Chunks),
				func(c *Chunk) bool { return slices.Contains(before.Chunks, c) })
			if len(fresh) != 1 || store.values != values+1 || len(after.Chunks) < 10 {
				t.Fatalf("%d of %d chunks are new, and %d values were read, want 1 and 1", len(fresh),
					len(after.Chunks), store.values-values)
			}
			both := c.used.Load()
			before.Release()
			after.Release()
			if both != used+fresh[0].bytes || c.used.Load() != used {
				t.Errorf("%d bytes became %d and then %d, want one chunk more and then as before", used,
					both, c.used.Load())
			}
		}
	})
}

// Clients that arrive during a read share the next one, and never get the one under way.
func TestClientsShareReadsAndErrors(t *testing.T) {
	for _, broken := range []error{nil, errors.New("too few nodes")} {
		synctest.Test(t, func(t *testing.T) {
			store := newFake()
			f := New(store, 1<<20, nil, nil).Open(Spec{Format: pairs})
			read(t, store, f).Release()
			store.calls, store.broken = 0, broken
			var clients sync.WaitGroup
			clients.Go(func() { _, _ = f.Refresh(t.Context(), func(string) bool { return true }) })
			synctest.Wait()
			store.put("k", "v")
			now := f.Now()
			for range 500 {
				clients.Go(func() {
					if s, err := f.Read(t.Context(), now); err != broken || (err == nil && s.Keys != 1) {
						t.Errorf("Read = %+v, %v, want the key, or %v", s, err, broken)
					}
				})
			}
			if clients.Wait(); store.calls < 2 || store.calls > 3 { // a read that finds the key takes a second pass
				t.Errorf("500 clients caused %d passes, want two reads", store.calls)
			}
		})
	}
}

func TestOnlyAChangeWakesClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		f := New(store, 1<<20, nil, nil).Open(Spec{Format: pairs})
		for _, step := range []struct {
			value string
			wakes bool
		}{{"", true}, {"", false}, {"v", true}, {"", true}, {"", false}} {
			_, _, changed := f.Peek()
			store.put("k", step.value)
			read(t, store, f).Release()
			woken := true
			select {
			case <-changed:
			default:
				woken = false
			}
			if woken != step.wakes {
				t.Errorf("after the value %q, woken = %t", step.value, woken)
			}
		}
	})
}

func TestTheCacheStaysWithinItsBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bound = 1 << 20
		store, set := newFake(), limits.New(nil)
		c := New(store, bound, nil, set)
		for i := range 20 { // idle folders make room
			prefix := fmt.Sprint("small", i, "/")
			store.fill(prefix, 500)
			f := c.Open(Spec{Prefix: prefix, Format: pairs})
			s := read(t, store, f)
			if s.Oversized || c.used.Load() > bound || len(set.Recent()) > 0 {
				t.Fatalf("folder %d: oversized: %t, %d bytes in all", i, s.Oversized, c.used.Load())
			}
			s.Release()
			f.Close()
		}
		store.fill("large/", 2000)
		spec := Spec{Prefix: "large/", Format: pairs}
		f := c.Open(spec)
		s := read(t, store, f)
		if !s.Oversized || len(s.Chunks) > 0 || len(set.Recent()) != 1 || c.OpenRepeated(spec) != nil {
			t.Errorf("a folder above half of the bound is cached, or nobody is told: %v", set.Recent())
		}
		for _, key := range store.live("large/")[1:] {
			store.put(key, "")
		}
		if time.Sleep(retryOversized); read(t, store, f).Oversized {
			t.Error("a folder that has shrunk isn't cached again")
		}
	})
}

func TestAFolderThatDoesNotFitIsSummarizedOnlyForThoseWhoNeedThat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, spec := newFake(), Spec{Prefix: "large/", Format: pairs}
		store.fill("large/", 2000)
		c := New(store, 1<<20, nil, nil)
		defer c.Close()
		for range 2 {
			f := c.Open(spec)
			if s, err := f.ReadKeys(t.Context()); s != nil || err != nil || store.calls != 1 {
				t.Errorf("ReadKeys = %v, %v after %d scans, want nil after 1", s, err, store.calls)
			}
			f.Close()
		}
		f := c.Open(spec)
		defer f.Close()
		if s, err := f.Read(t.Context(), 0); err != nil || s.Keys != 2000 {
			t.Errorf("Read = %v, %v, want the summary of 2000 keys", s, err)
		}
	})
}

// Two clients wait for the next read, which finds that the folder has outgrown the cache.
func TestAReadThatNeedsKeysDoesNotFailOneThatNeedsTheSummary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		c := New(store, 1<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "large/", Format: pairs})
		defer f.Close()
		read(t, store, f).Release()
		var clients sync.WaitGroup
		store.during = func(coordinator.FollowOptions) {
			store.during = nil
			store.fill("large/", 2000)
			clients.Go(func() {
				if s, err := f.ReadKeys(t.Context()); s != nil || err != nil {
					t.Errorf("ReadKeys = %v, %v, want nil", s, err)
				}
			})
			time.Sleep(time.Millisecond)
			clients.Go(func() {
				if s, err := f.Read(t.Context(), f.Now()); err != nil || s.Keys != 2000 {
					t.Errorf("Read = %v, %v, want the summary of 2000 keys", s, err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		if _, err := f.Refresh(t.Context(), nil); err != nil {
			t.Error(err)
		}
		clients.Wait()
	})
}

// Otherwise a stream that comes when there is room again would hear of changes only with its heartbeats.
func TestARefreshThatAsksNoNodeWantsARecheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		store.fill("large/", 1000)
		store.fill("small/", 1)
		c := New(store, 100<<10, nil, nil)
		defer c.Close()
		format := &Format{Values: true, Stream: true,
			Append: func(b []byte, _ string, rec *record.Record) []byte { return append(b, rec.Value...) }}
		for prefix, want := range map[string]bool{"large/": true, "small/": false} {
			f := c.Open(Spec{Prefix: prefix, Format: format})
			if recheck, err := f.Refresh(t.Context(), nil); err != nil || recheck != want {
				t.Errorf("%s: recheck is %v, want %v: %v", prefix, recheck, want, err)
			}
			f.Close()
		}
	})
}

func TestOnlyRepeatedListsAreCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, spec := New(newFake(), 1<<20, nil, nil), Spec{Prefix: "a"}
		for i, pause := range []time.Duration{0, 2 * keepIdle} {
			if time.Sleep(pause); c.OpenRepeated(spec) != nil {
				t.Fatalf("list %d is cached", i)
			}
		}
		if c.OpenRepeated(spec) == nil {
			t.Error("a repeated list isn't cached")
		}
		for i := range 3 * maxListed {
			c.OpenRepeated(Spec{Prefix: fmt.Sprint(i)})
		}
		if len(c.listed) > maxListed {
			t.Errorf("%d lists are remembered", len(c.listed))
		}
	})
}

// The feeds overflow between any two passes, so no scan is ever quiet.
func TestAFolderThatOutrunsItsFeedsIsReadFromSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		store.fill("app/", 100)
		c := New(overflowing{store}, 1<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "app/", Format: pairs})
		defer f.Close()
		recheck, err := f.Refresh(t.Context(), nil)
		if summary, _, _ := f.Peek(); err != nil || !recheck || summary.Keys != 99 {
			t.Errorf("Refresh = %v, %v with %d keys, want a recheck with 99", recheck, err, summary.Keys)
		}
	})
}

// overflowing deletes a key in each call of Changes, and then loses the cursor.
type overflowing struct{ *fake }

func (o overflowing) Changes(context.Context, string, *coordinator.Cursor, coordinator.FollowOptions) (
	[]coordinator.Entry, *coordinator.Cursor, error,
) {
	o.put(o.live("")[0], "")
	return nil, nil, coordinator.ErrCursorLost
}
