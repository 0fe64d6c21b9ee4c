package replica_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// ago returns the version of some time before now.
func ago(d time.Duration) record.Version {
	return record.Version{HLC: record.At(time.Now().Add(-d)).HLC, Writer: 1}
}

// A putCost is what a PUT has cost a replica.
type putCost struct {
	reads  int64 // of records
	bytes  int   // of the record's line
	states int   // slot states that were written
}

// putAsConsul sends the two requests of a PUT to /v1/kv/.
func (f *fixture) putAsConsul(key string) putCost {
	f.t.Helper()
	time.Sleep(time.Millisecond) // fake time
	reads := f.store.gets.Load()
	f.want(&wire.Request{Op: wire.OpRead, ReplicaSet: f.replicas(key), Key: key, HeadOnly: true}, wire.OK)
	f.want(f.request(wire.OpWrite, key, ago(0), "new"), wire.OK)
	return putCost{f.store.gets.Load() - reads, f.store.Cache().Size(key) - len(key),
		len(f.store.applies[len(f.store.applies)-1].Slots)}
}

func (f *fixture) acceptAt(key string, v record.Version) {
	f.t.Helper()
	f.want(f.toKey(wire.OpPrepare, key, v), wire.OK)
	f.want(f.request(wire.OpAccept, key, v, "v"), wire.OK)
}

func (f *fixture) storedBallot(key string) record.Version {
	f.t.Helper()
	rec, _, err := f.store.Get(key)
	if err != nil {
		f.t.Fatal(err)
	}
	return rec.Ballot
}

func (f *fixture) fenceOf(key string) record.Version { return f.State(hashring.SlotOf(key)).Fence }

func TestOldBallotsCostAPutNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		keys := replicatest.Neighbours("k", 5)
		first, imported, carried, plain := keys[1], keys[2], keys[3], keys[4]
		// Releases up to 0.11 leave such a record after an import and a PUT.
		f := startUncached(t, new(seekingDisk), replica.Options{},
			record.Record{Key: carried, Version: ago(time.Hour), Ballot: ago(2 * time.Hour), Value: []byte("v")})
		f.acceptAt(first, ago(0))
		f.acceptAt(imported, ago(0))
		f.putAsConsul(plain)
		time.Sleep(61 * time.Second) // fake time
		if got := f.putAsConsul(first); got.reads != 0 || got.states != 1 {
			t.Errorf("the first PUT in the slot costs %+v, want no read and one state", got)
		}
		for _, key := range []string{first, imported, carried, first, imported, carried} {
			want := putCost{bytes: f.putAsConsul(plain).bytes}
			if got := f.putAsConsul(key); got != want {
				t.Errorf("a PUT to %s costs %+v, want %+v", key, got, want)
			}
		}
	})
}

func TestARecentBallotCostsAPutNoRead(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := startUncached(t, new(seekingDisk), replica.Options{})
		ballot := ago(0)
		f.acceptAt("k", ballot)
		for range 5 {
			time.Sleep(10 * time.Second) // fake time
			if got := f.putAsConsul("k"); got.reads != 0 || got.states != 0 || f.storedBallot("k") != ballot {
				t.Fatalf("a PUT costs %+v and leaves ballot %v, want no read, no state and %v", got, f.storedBallot("k"), ballot)
			}
		}
		// If the ballot rose to the record's version, the fence would never catch up with it.
		f.stop()
		f = start(t, f.store, false)
		f.putAsConsul("k")
		if got := f.storedBallot("k"); got != ballot {
			t.Errorf("after a restart, a PUT leaves ballot %v, want %v", got, ballot)
		}
	})
}

// Whether the ballot or the fence stands in its way, a late write is neither acknowledged nor called never held.
func TestAWriteBelowADroppedBallotIsRejected(t *testing.T) {
	for _, age := range []time.Duration{time.Second, time.Hour} {
		bubble(t, func(t *testing.T) {
			f := start(t, newStore(), true)
			late := f.request(wire.OpWrite, "k", ago(age+time.Second), "late")
			f.want(f.request(wire.OpWrite, "k", ago(age+2*time.Second), "v"), wire.OK)
			f.acceptAt("k", ago(age))
			for i := range 4 {
				time.Sleep(time.Millisecond) // fake time
				f.want(f.request(wire.OpWrite, "k", ago(0), fmt.Sprint(i)), wire.OK)
				if i == 2 {
					f.stop()
					f = start(t, f.store, false)
				}
				if held := f.want(late, wire.Rejected).EverHeld; held != wire.HeldUnknown {
					t.Errorf("after write %d, the replica claims %v of a write below the ballot", i, held)
				}
			}
			if isDropped := f.storedBallot("k").IsZero(); isDropped != (age == time.Hour) {
				t.Errorf("a ballot of age %v: dropped is %v", age, isDropped)
			}
		})
	}
}

func TestTheFenceForOldBallotsSparesRequestsUnderWay(t *testing.T) {
	for name, row := range map[string]struct {
		clockAhead time.Duration
		diskFull   bool
		wantRaised bool
	}{
		"ordinary":    {wantRaised: true},
		"clock ahead": {clockAhead: time.Hour, wantRaised: true},
		"full disk":   {diskFull: true},
	} {
		bubble(t, func(t *testing.T) {
			f := startWith(t, newStore(), true, replica.Options{Now: func() time.Time { return time.Now().Add(row.clockAhead) }})
			f.acceptAt("k", ago(time.Hour))
			f.store.full.Store(row.diskFull)
			f.want(f.request(wire.OpWrite, "k", ago(0), "v"), wire.OK)
			if fence := f.fenceOf("k"); fence.IsZero() == row.wantRaised || fence.After(ago(29*time.Second)) {
				t.Errorf("%s: the fence is at %v", name, fence.Time())
			}
		})
	}
}

func TestAnOpenBallotIsKeptBelowTheFence(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		open := ago(time.Hour)
		f.want(f.toKey(wire.OpPrepare, "k", open), wire.OK)
		f.want(f.toSlotOf(wire.OpFence, "k", ago(time.Minute)), wire.OK)
		f.want(f.request(wire.OpWrite, "k", ago(time.Second), "v"), wire.OK)
		if got := f.storedBallot("k"); got != open {
			t.Errorf("the write over an open ballot has left %v, want %v", got, open)
		}
	})
}

// The second write is committed together with the fence that the first one raises.
func TestOnlyADurableFenceReplacesABallot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st, keys := newStore(), replicatest.Neighbours("k", 3)[1:]
		ballot := ago(time.Hour)
		for _, key := range keys {
			rec := record.Record{Key: key, Version: ballot, Ballot: ballot, Derived: true}
			if err := st.Apply(store.Batch{Records: []record.Record{rec}}); err != nil {
				t.Fatal(err)
			}
		}
		f := start(t, st, true)
		synctest.Wait()
		st.gate = make(chan struct{})
		f.send(f.request(wire.OpWrite, "other", ago(0), "v"))
		synctest.Wait()
		for _, key := range keys {
			f.send(f.request(wire.OpWrite, key, ago(0), "v"))
		}
		close(st.gate)
		synctest.Wait()
		if got := f.storedBallot(keys[1]); got != ballot || f.fenceOf("k").IsZero() {
			t.Errorf("the ballot is %v and the fence %v, want %v and a fence", got, f.fenceOf("k"), ballot)
		}
	})
}
