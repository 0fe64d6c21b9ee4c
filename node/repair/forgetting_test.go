package repair_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore"
)

func (e *era) halt(ids ...string) {
	for _, id := range ids {
		e.stops[id]()
		e.Kill(id)
	}
}

func (e *era) resume(ids ...string) {
	for _, id := range ids {
		e.Start(id)
		e.copyPast(id)
	}
}

// idle lets days pass in which only the stores of halted replicas work. Running nodes would take minutes for that.
func (e *era) idle(days int) {
	for range 2 * days {
		time.Sleep(12 * time.Hour) // fake time
		for _, id := range e.in {
			if err := e.Nodes[id].Data.Compact(e.T.Context()); err != nil {
				e.T.Fatal(err)
			}
		}
	}
}

// backfilled returns the lines of a key in a node's backfill, with - for a tombstone.
func (e *era) backfilled(id, key string) (values string) {
	only := store.Counts{Dropped: time.Now().Add(time.Hour), Copied: e.Nodes[id].State(hashring.SlotOf(key)).Copied.Made}
	lines, _, err := e.Nodes[id].Data.Past(e.T.Context(), asof.Query{Key: key, To: asof.Never, Values: true, Most: 100},
		func(int) store.Counts { return only })
	if err != nil {
		e.T.Fatal(err)
	}
	for _, l := range lines {
		values += string(l.Value)
		if l.Deleted {
			values += "-"
		}
	}
	return values
}

// Node c misses the end of k, and returns with its data. It has never seen the key "only".
func TestABackfilledTombstoneStaysOnlyWhileItHidesAValue(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		expect := func(k, only string) {
			t.Helper()
			if gotK, gotOnly := e.backfilled("c", "k"), e.backfilled("c", "only"); gotK != k || gotOnly != only {
				t.Errorf("the backfill has %q and %q, want %q and %q", gotK, gotOnly, k, only)
			}
		}
		time.Sleep(time.Minute) // fake time
		first := e.At(time.Second)
		e.Write("k", first, "1", "a", "b", "c")
		e.Write("k", e.At(0), "2", "a", "b", "c")
		e.halt("c")
		e.Move("a", "b", "d")
		time.Sleep(time.Minute)
		for _, key := range []string{"k", "only"} {
			e.Write(key, e.At(2*time.Second), "3", "a", "b", "d")
			e.Write(key, e.At(time.Second), "", "a", "b", "d")
		}
		time.Sleep(3 * time.Minute) // the tombstones are collected
		e.Write("k", e.At(0), "4", "a", "b", "d")
		e.Write("k", e.At(-time.Millisecond), "", "a", "b", "d")
		time.Sleep(3 * time.Minute)
		e.halt("a", "b", "d")
		e.idle(5)
		e.Move("a", "b", "c")
		e.resume("a", "b", "c", "d")
		time.Sleep(time.Minute)
		expect("3-4-", "3-")
		e.expectAt("k", first, "1")
		e.halt("a", "b", "c", "d")
		e.idle(3)
		expect("-", "")
	})
}

// Each week, keys with new names come and go, and the oldest of three nodes is replaced.
func TestAYearOfReplacementsIsLevel(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		e := newEra(t, 0, false)
		e.halt("a", "b", "c", "d")
		early, names := map[string]int64{}, 0
		for week := 1; week <= 52; week++ {
			e.resume(e.in...)
			time.Sleep(20 * time.Second) // fake time
			key, written := "", e.At(2*time.Second)
			for n := 0; n < 100; names++ {
				key = fmt.Sprintf("%s/%07d", strings.Repeat("token", 20), names)
				if e.Only(hashring.SlotOf(key)) {
					e.Write(key, written, "secret", e.in...)
					e.Write(key, e.At(time.Second), "", e.in...)
					n++
				}
			}
			time.Sleep(3 * time.Minute) // the tombstones are collected
			e.halt(e.in...)
			e.idle(3)

			oldest, fresh := e.in[0], fmt.Sprintf("n%02d", week)
			e.Replace(oldest, fresh)
			e.backfills.Delete(oldest)
			delete(e.stops, oldest)
			e.in = []string{e.in[1], e.in[2], fresh}
			e.resume(e.in...)
			e.Doc = e.Doc.Trim(e.Doc.Generation) // as the controller does once no slot has an older epoch
			e.Move(e.in...)
			time.Sleep(30 * time.Second)
			e.halt(e.in[0])
			e.expectAt(key, written, "secret")
			e.expectAt(key, e.At(time.Hour), "")
			e.halt(e.in[1:]...)
			e.idle(4)

			used := e.usage()
			for what, n := range used {
				if week <= 5 {
					early[what] = max(early[what], n)
				} else if n > early[what]*9/8 {
					t.Fatalf("in week %d, the nodes use %v, and in the first month at most %v", week, used, early)
				}
			}
			if week%13 == 0 || week == 5 {
				t.Logf("week %d: %v", week, used)
			}
		}
	})
}

// usage returns what the replicas take together.
func (e *era) usage() map[string]int64 {
	var memory runtime.MemStats
	runtime.GC()
	runtime.GC() // the first one leaves what is in pools
	runtime.ReadMemStats(&memory)
	used := map[string]int64{"heap bytes": int64(memory.HeapAlloc)}
	for _, id := range e.in {
		data := e.Nodes[id].Data.(*jsonstore.Store)
		names, err := data.Disk().List()
		if err != nil {
			e.T.Fatal(err)
		}
		used["files"] += int64(len(names))
		used["history bytes"] += data.Stats().PastBytes
		used["segment bytes"] += data.Stats().DiskBytes
	}
	return used
}
