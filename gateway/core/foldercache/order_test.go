package foldercache

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// A contender writes its key and then .lock, while a pass is under way that reads only .lock.
func TestAListThatShowsAnOrderedRecordShowsAllBeforeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		store.put("sem/.lock", "nobody")
		c := New(store, 1<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "sem/", Format: pairs})
		defer f.Close()
		read(t, store, f).Release()

		store.put("sem/.lock", "a")
		store.during = func(coordinator.FollowOptions) {
			store.during = nil
			store.put("sem/b", "contender")
			store.put("sem/.lock", "a, b")
		}
		read(t, store, f).Release() // compares the snapshot with the store

		calls := store.calls
		store.put("sem/plain", "v")
		read(t, store, f).Release()
		if passes := store.calls - calls; passes != 1 {
			t.Errorf("a change of a plain key takes %d passes, want 1", passes)
		}
	})
}

func TestAListOfBusyLocksAsksForAPause(t *testing.T) {
	for _, obeys := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			store := newFake()
			store.put("sem/.lock", "0")
			c := New(store, 1<<20, nil, nil)
			defer c.Close()
			f := c.Open(Spec{Prefix: "sem/", Format: pairs})
			defer f.Close()
			read(t, store, f).Release()
			store.during = func(opt coordinator.FollowOptions) {
				if opt.Pause == 0 || !obeys {
					store.put("sem/.lock", fmt.Sprint(store.calls))
				}
			}
			store.during(coordinator.FollowOptions{})
			s, err := f.Read(t.Context(), f.Now())
			if s.Release(); obeys && err != nil || !obeys && !errors.Is(err, limits.ErrOverloaded) {
				t.Errorf("with nodes that pause (%v), the list ends with %v", obeys, err)
			}
		})
	}
}

func TestOnlyAListWithSlowPassesBeginsAgain(t *testing.T) {
	for passTime, beginsAgain := range map[time.Duration]bool{time.Millisecond: false, 150 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			store := newFake()
			c := New(store, 1<<20, nil, nil)
			defer c.Close()
			f := c.Open(Spec{Prefix: "sem/", Format: pairs})
			defer f.Close()
			read(t, store, f).Release()
			store.during = func(coordinator.FollowOptions) {
				time.Sleep(passTime)
				store.put("sem/.lock", fmt.Sprint(store.calls))
			}
			store.during(coordinator.FollowOptions{})
			began := time.Now()
			s, err := f.Read(t.Context(), f.Now())
			s.Release()
			took := time.Since(began)
			if !errors.Is(err, limits.ErrOverloaded) || took >= slowPassesTimeout != beginsAgain {
				t.Errorf("with passes of %v, the list ends with %v after %v", passTime, err, took)
			}
		})
	}
}

func TestALongListOfBusyLocksIsMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newFake()
		store.fill("app/", MaxOrdered)
		c := New(store, 32<<20, nil, nil)
		defer c.Close()
		f := c.Open(Spec{Prefix: "app/", Format: pairs})
		defer f.Close()
		read(t, store, f).Release()
		store.during = func(coordinator.FollowOptions) {
			time.Sleep(100 * time.Millisecond)
			store.put("app/.lock", fmt.Sprint(store.calls))
		}
		store.during(coordinator.FollowOptions{})
		for _, busy := range []bool{true, false, false} {
			s, err := f.Read(t.Context(), f.Now())
			if s.Release(); err != nil || s.Unordered != busy {
				t.Fatalf("while locks are busy (%v), the list is %+v (%v)", busy, s, err)
			}
			store.during = nil
		}
	})
}

// A transaction deletes a key that the snapshot has and one that it lacks, and a pass sees only the latter.
func TestAListIsRepeatedForAnOrderedTombstoneOfAKeyThatItNeverHad(t *testing.T) {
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
				store.records[key] = store.records[key].WithPending(record.Version{})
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
				store.records[key] = store.records[key].WithPending(record.Version{})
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
