package replica_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

func (f *fixture) preparing(key string, ballot record.Version) *wire.Request {
	return &wire.Request{Op: wire.OpPrepare, ReplicaSet: f.replicas(key), Key: key, Ballot: ballot}
}

// swap plays a compare-and-set of key at each of the given milliseconds.
func (f *fixture) swap(key string, at ...int) {
	f.t.Helper()
	for _, ms := range at {
		f.want(f.preparing(key, ver(ms)), wire.OK)
		f.want(f.request(wire.OpAccept, key, ver(ms), fmt.Sprint(ms)), wire.OK)
	}
}

// writesOf returns how many batches the store is given during do.
func (f *fixture) writesOf(do func()) int {
	synctest.Wait()
	before := len(f.store.applies)
	do()
	synctest.Wait()
	return len(f.store.applies) - before
}

// crash ends the replica without a last write, and starts another over its store.
func (f *fixture) crash() *fixture {
	synctest.Wait()
	f.store.fail = store.ErrClosed
	f.stop()
	f.store.fail = nil
	return start(f.t, f.store, true)
}

// idle lets so much fake time pass that all reservations are released and forgotten.
func idle() {
	time.Sleep(time.Minute)
	synctest.Wait()
}

func (f *fixture) wantBallotOnDisk(key string, want record.Version) {
	f.t.Helper()
	if rec, _, err := f.store.Get(key); err != nil || rec.Ballot != want {
		f.t.Errorf("the ballot of %q on disk is %v (%v), want %v", key, rec.Ballot, err, want)
	}
}

func TestWritesOfCompareAndSet(t *testing.T) {
	for _, c := range []struct {
		name   string
		at     []int
		writes int // with the release of a reservation
	}{
		{"once", []int{10}, 2},
		{"now and then", []int{10, 200, 400}, 6},
		{"twice in quick succession", []int{10, 20}, 5},
		{"six times in quick succession", []int{10, 20, 110, 200, 290, 380}, 9},
		{"past the reservation", []int{10, 20, 121}, 6},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				f := start(t, newStore(), true)
				if n := f.writesOf(func() { f.swap("k", c.at...); idle() }); n != c.writes {
					t.Errorf("%d writes, want %d", n, c.writes)
				}
				last := c.at[len(c.at)-1]
				f.wantBallotOnDisk("k", ver(last))
				f.wantRead("k", fmt.Sprint(last))
			})
		})
	}
}

func TestAPromiseOutlivesTheReplica(t *testing.T) {
	restart := func(f *fixture) *fixture { f.stop(); return start(f.t, f.store, true) }
	for name, then := range map[string]func(*fixture) *fixture{
		"nothing":               func(f *fixture) *fixture { return f },
		"a crash":               (*fixture).crash,
		"a restart":             restart,
		"a release":             func(f *fixture) *fixture { idle(); return f },
		"a release and a crash": func(f *fixture) *fixture { idle(); return f.crash() },
		"a copy and a crash": func(f *fixture) *fixture {
			f.want(f.request(wire.OpRepair, "k", ver(25), "copy"), wire.OK)
			return f.crash()
		},
	} {
		for _, ballot := range []int{30, 120, 121, 500} { // version 20 reserves up to 120
			t.Run(fmt.Sprint(name, " after ballot ", ballot), func(t *testing.T) {
				bubble(t, func(t *testing.T) {
					f := start(t, newStore(), true)
					f.swap("k", 10, 20)
					f.want(f.preparing("k", ver(ballot)), wire.OK)
					f = then(f)
					f.want(f.preparing("k", ver(ballot-1)), wire.Rejected)
					f.want(f.request(wire.OpAccept, "k", ver(ballot-1), "late"), wire.Rejected)
					f.want(f.request(wire.OpWrite, "k", ver(ballot-1), "late"), wire.Rejected)
					f.swap("k", 1000)
				})
			})
		}
	}
}

// Whoever saw a reservation would wait for its writer, and push clocks ahead to pass it.
func TestNobodySeesAReservation(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.swap("k", 10, 20)
		set := f.replicas("k")
		for _, headOnly := range []bool{false, true} {
			r := f.want(&wire.Request{Op: wire.OpRead, ReplicaSet: set, Key: "k", HeadOnly: headOnly}, wire.OK)
			if !r.Accepted || r.Version != ver(20) {
				t.Errorf("a read finds the ballot %v, and accepted is %v", r.Version, r.Accepted)
			}
		}
		for _, req := range []*wire.Request{
			{Op: wire.OpList, Key: "k", Limit: 1},
			{Op: wire.OpHandoff, ReplicaSet: set, Key: "k"},
		} {
			if recs := f.want(req, wire.OK).Report.Records; len(recs) != 1 || recs[0].Ballot != ver(20) {
				t.Errorf("operation %d reports %v", req.Op, recs)
			}
		}
		if rec, _, _, err := f.Local("k"); err != nil || rec.Ballot != ver(20) {
			t.Errorf("Local = %v, %v", rec, err)
		}
		f.want(f.request(wire.OpWrite, "k", ver(21), "plain"), wire.OK)
		f.wantBallotOnDisk("k", ver(20))
	})
}

func TestAPromiseInMemoryIsHandedOver(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.swap("k", 10, 20)
		f.want(f.preparing("k", ver(30)), wire.OK)
		r := f.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: f.replicas("k"), Key: "k"}, wire.OK)
		if got := r.Report.Records[0].Ballot; got != ver(30) {
			t.Errorf("the ballot %v is handed over, want %v", got, ver(30))
		}
	})
}

// The promise and the copy are in one batch, which the reservation doesn't cover.
func TestACopyBelowAReservedPromiseIsNotAccepted(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.swap("k", 10, 20)
		st.gate = make(chan struct{})
		f.send(f.request(wire.OpWrite, "other", ver(1), "holds up the committer"))
		synctest.Wait()
		f.send(f.preparing("k", ver(30)))
		copied := f.send(f.request(wire.OpRepair, "k", ver(25), "copy"))
		close(st.gate)
		<-copied
		if r := f.want(f.readUpTo("k", record.Version{}), wire.OK); r.Accepted || r.Version != ver(30) {
			t.Errorf("a read finds the ballot %v, and accepted is %v", r.Version, r.Accepted)
		}
	})
}

func TestAnIntentIsWrittenInSpiteOfAReservation(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.swap("k", 10, 20)
		f.want(f.acquiring("k", ver(30)), wire.OK)
		f.wantBallotOnDisk("k", ver(30))
		if r := f.want(f.readUpTo("k", record.Version{}), wire.OK); r.Accepted {
			t.Error("a read passes the intent")
		}
	})
}

func TestTombstonesAndLocksReserveNothing(t *testing.T) {
	for name, change := range map[string]func(*record.Record){
		"tombstone": func(rec *record.Record) { rec.Deleted, rec.Value = true, nil },
		"lock":      func(rec *record.Record) { rec.Lock = &record.Lock{Session: "s", Index: 1} },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				f := start(t, newStore(), true)
				f.swap("k", 10, 20)
				f.want(f.preparing("k", ver(30)), wire.OK)
				accept := f.request(wire.OpAccept, "k", ver(30), "v")
				change(&accept.Record)
				f.want(accept, wire.OK)
				f.wantBallotOnDisk("k", ver(30))
			})
		})
	}
}

func TestAStoppedReplicaLeavesNoReservation(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.swap("k", 10, 20)
		f.stop()
		f.wantBallotOnDisk("k", ver(20))
	})
}

func TestAFullDiskLeavesAReservedKeyReadable(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.swap("k", 10, 20)
		st.fail = store.ErrFull
		f.want(f.preparing("k", ver(30)), wire.OK)
		f.want(f.request(wire.OpAccept, "k", ver(30), "no room"), wire.Full)
		f.want(f.acquiring("k", ver(40)), wire.Full)
		for range 2 {
			if r := f.want(f.readUpTo("k", record.Version{}), wire.OK); !r.Accepted {
				t.Errorf("a read has to wait for the ballot %v", r.Version)
			}
			idle()
		}
		st.fail = nil
		// This request orders the line above before the committer's next write, for the race detector.
		f.want(f.request(wire.OpWrite, "other", ver(1), "there is room"), wire.OK)
		idle()
		f.wantBallotOnDisk("k", ver(30))
	})
}

// The write that has failed may turn up after a restart, and replace the reservation.
func TestNoPromiseInMemoryAfterAFailedWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.swap("k", 10, 20)
		st.fail = store.ErrFailed
		f.want(f.request(wire.OpWrite, "k", ver(21), "in doubt"), wire.Failed)
		for range 2 {
			f.want(f.preparing("k", ver(30)), wire.Failed)
		}
	})
}

// History ignores reservations, but has to know the promises that other replicas take over.
func TestAfterACrashAReservationIsAnOrdinaryPromise(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.swap("k", 10, 20)
		f = f.crash()
		r := f.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: f.replicas("k"), Key: "k"}, wire.OK)
		if got := r.Report.Records[0].Ballot; got.IsReservation() || !got.After(ver(120)) {
			t.Errorf("the ballot %v is handed over", got)
		}
	})
}

func TestReservationsAreBounded(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const keys, most = 1100, 1024
		f := start(t, newStore(), true)
		countMarked := func() (n int) {
			for i := range keys {
				if h, _ := f.store.Head(fmt.Sprint(i)); h.Marked {
					n++
				}
			}
			return n
		}
		for i := range keys {
			f.swap(fmt.Sprint(i), 10, 20)
		}
		if n := countMarked(); n != most {
			t.Errorf("%d keys have a reservation, want %d", n, most)
		}
		if idle(); countMarked() != 0 {
			t.Errorf("%d idle keys still have one", countMarked())
		}
		f.swap("another", 10, 20)
		if n := f.writesOf(func() { f.swap("another", 30) }); n != 1 {
			t.Errorf("%d writes after the others were released, want 1", n)
		}
	})
}
