package foldercache

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
)

// A client writes data and then a pointer, while a pass is under way that reads only the pointer.
func TestAListThatShowsAWriteShowsAllBeforeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		store.put("app/pointer", "nobody")
		c := New(store, 1<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "app/", Format: pairs})
		defer f.Close()
		read(t, store, f).Release()

		store.put("app/pointer", "a")
		store.during = func(coordinator.FollowOptions) {
			store.during = nil
			store.put("app/data", "b")
			store.put("app/pointer", "b")
		}
		read(t, store, f).Release() // compares the snapshot with the store

		calls := store.calls
		read(t, store, f).Release()
		if passes := store.calls - calls; passes != 1 {
			t.Errorf("an unchanged folder takes %d passes, want 1", passes)
		}
	})
}

func TestTheListOfABusyFolderAsksForAHold(t *testing.T) {
	for _, obeys := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			store := newFake()
			store.put("app/pointer", "0")
			c := New(store, 1<<20, nil, nil)
			defer c.Close()
			f := c.Open(Spec{Prefix: "app/", Format: pairs})
			defer f.Close()
			read(t, store, f).Release()
			store.during = func(opt coordinator.FollowOptions) {
				if !opt.Pass.IsHolding() || !obeys {
					store.put("app/pointer", fmt.Sprint(store.calls))
				}
			}
			store.during(coordinator.FollowOptions{})
			s, err := f.Read(t.Context(), f.Now())
			if s.Release(); (obeys && err != nil) || (!obeys && !errors.Is(err, limits.ErrOverloaded)) {
				t.Errorf("with nodes that hold writes (%v), the list ends with %v", obeys, err)
			}
		})
	}
}

func TestAReadServesThoseWhoCameBeforeItsLastPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		c := New(store, 1<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "app/", Format: pairs})
		defer f.Close()
		read(t, store, f).Release()

		var arrivals []Mark // one during each pass
		store.put("app/k", "v")
		store.during = func(coordinator.FollowOptions) { arrivals = append(arrivals, f.Now()) }
		read(t, store, f).Release()
		if len(arrivals) != 2 {
			t.Fatalf("the read took %d passes, want 2", len(arrivals))
		}
		store.during = nil
		for wantPasses, arrival := range arrivals {
			calls := store.calls
			s, err := f.Read(t.Context(), arrival)
			if s.Release(); err != nil || store.calls-calls != wantPasses {
				t.Errorf("who came during pass %d needs %d more (%v), want %d", wantPasses+1, store.calls-calls, err, wantPasses)
			}
		}
	})
}

// A transaction deletes a key that the snapshot has and one that it lacks, and a pass sees only the latter.
func TestAListIsRepeatedForTheTombstoneOfAKeyThatItNeverHad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		store.put("app/a", "1")
		c := New(store, 1<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "app/", Format: pairs})
		defer f.Close()
		read(t, store, f).Release()

		store.put("app/b", "2")
		store.during = func(coordinator.FollowOptions) {
			store.during = nil
			for _, key := range []string{"app/a", "app/b"} {
				store.put(key, "")
			}
		}
		read(t, store, f).Release() // compares the snapshot with the store
	})
}

// One transaction sets a and b, and the first pass sees only a. Another one deletes b and sets x, and the
// second pass sees only b.
func TestAListIsRepeatedForAKeyThatCameAndWentBetweenItsPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		transact := func(values map[string]string) {
			for key, value := range values {
				store.put(key, value)
			}
		}
		transact(map[string]string{"app/a": "0", "app/x": "0"})
		c := New(store, 1<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "app/", Format: pairs})
		defer f.Close()
		read(t, store, f).Release()

		store.put("app/a", "1")
		next := []map[string]string{{"app/a": "2", "app/b": "2"}, {"app/b": "", "app/x": "3"}}
		store.during = func(coordinator.FollowOptions) {
			if len(next) > 0 {
				transact(next[0])
				next = next[1:]
			}
		}
		read(t, store, f).Release() // compares the snapshot with the store
	})
}
