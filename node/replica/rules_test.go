package replica_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/store"
)

// A step is a request at a version, or a ballot, and what it comes to.
type step struct {
	op    wire.Op
	at    int
	want  wire.Status
	above int // if rejected: what a later version must be above
}

func (f *fixture) step(s step) wire.Response {
	f.t.Helper()
	req := f.request(s.op, "k", ver(s.at), fmt.Sprint(s.at))
	if s.op == wire.OpPrepare {
		req = &wire.Request{Op: s.op, ReplicaSet: f.replicas("k"), Key: "k", Ballot: ver(s.at)}
	}
	r := <-f.send(req)
	if r.Status != s.want || (s.want == wire.Rejected && r.Version != ver(s.above)) {
		f.t.Fatalf("op %d at %d: %v above %v (%s), want %v above %v", s.op, s.at, r.Status,
			r.Version, r.Detail, s.want, ver(s.above))
	}
	return r
}

const (
	write     = wire.OpWrite
	writeBack = wire.OpWriteBack
	accept    = wire.OpAccept
	prepare   = wire.OpPrepare
	ok        = wire.OK
	refused   = wire.Rejected
)

// stand gives the slot of k a fence and a watermark. It is in sync.
func stand(t *testing.T, st *troubledStore, fence, watermark record.Version) {
	t.Helper()
	slot := hashring.SlotOf("k")
	c := view(t, "disk-a").ReplicaSet(slot)
	text, err := json.Marshal(map[string]any{"promised": c, "in_sync": c, "founded": true,
		"history": []*placement.ReplicaSet{c}, "fence": fence, "gc_watermark": watermark})
	if err != nil {
		t.Fatal(err)
	}
	state := store.SlotState{Slot: slot, State: text}
	if err := st.Apply(store.Batch{Slots: []store.SlotState{state}}); err != nil {
		t.Fatal(err)
	}
}

func TestWhatIsTaken(t *testing.T) {
	for name, row := range map[string]struct {
		fence int
		steps []step
	}{
		"nothing below what is held": {0, []step{{write, 20, ok, 0}, {writeBack, 10, refused, 20},
			{accept, 10, refused, 20}, {prepare, 10, refused, 20}, {prepare, 20, refused, 20}}},
		"what is held, again": {0, []step{{write, 20, ok, 0}, {write, 20, ok, 0},
			{writeBack, 20, ok, 0}, {accept, 20, ok, 0}}},
		"nothing below a ballot": {0, []step{{prepare, 20, ok, 0}, {write, 10, refused, 20},
			{writeBack, 10, refused, 20}, {accept, 10, refused, 20}, {prepare, 10, refused, 20}}},
		"a ballot once more": {0, []step{{prepare, 20, ok, 0}, {prepare, 20, ok, 0},
			{accept, 20, ok, 0}}},
		"what is above a ballot": {0, []step{{prepare, 20, ok, 0}, {write, 30, ok, 0},
			{accept, 20, refused, 30}}},
		"a later ballot": {0, []step{{prepare, 20, ok, 0}, {prepare, 30, ok, 0},
			{accept, 20, refused, 30}, {accept, 30, ok, 0}}},
		"what a ballot was told of stays accepted": {0, []step{{write, 10, ok, 0},
			{prepare, 20, ok, 0}, {writeBack, 10, ok, 0}}},
		"a plain write covers an earlier one": {0, []step{{write, 20, ok, 0}, {write, 10, ok, 0}}},
		"a derived record covers nothing": {0, []step{{accept, 20, ok, 0},
			{write, 10, refused, 20}}},
		"nothing is covered below a ballot, which may rest on what was before": {0, []step{
			{write, 10, ok, 0}, {prepare, 20, ok, 0}, {write, 30, ok, 0}, {write, 15, refused, 30},
			{write, 25, ok, 0}}},
		"nothing is covered that a ballot above what is held may hide": {0, []step{
			{write, 10, ok, 0}, {prepare, 20, ok, 0}, {write, 5, refused, 20}}},
		"the ballot stays with the key, through all that is written": {0, []step{
			{prepare, 20, ok, 0}, {write, 30, ok, 0}, {write, 40, ok, 0},
			{write, 15, refused, 40}}},
		"nothing up to the fence, by whatever way": {30, []step{{write, 30, refused, 30},
			{accept, 30, refused, 30}, {prepare, 30, refused, 30}, {writeBack, 30, refused, 30},
			{write, 31, ok, 0}}},
		"nothing is covered up to the fence": {30, []step{{write, 40, ok, 0},
			{write, 30, refused, 40}, {write, 35, ok, 0}}},
		"what stands in the way is the highest of all": {30, []step{{prepare, 40, ok, 0},
			{write, 10, refused, 40}}},
		"of two ballots' records, the later one stands, and covers nothing": {0, []step{
			{prepare, 10, ok, 0}, {accept, 10, ok, 0}, {prepare, 20, ok, 0}, {accept, 20, ok, 0},
			{write, 15, refused, 20}}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				st := newStore()
				stand(t, st, ver(row.fence), record.Version{})
				f := start(t, st, false)
				for _, s := range row.steps {
					f.step(s)
				}
			})
		})
	}
}

// read reads k, whole.
func (f *fixture) read() wire.Response {
	f.t.Helper()
	return f.want(&wire.Request{Op: wire.OpRead, ReplicaSet: f.replicas("k"), Key: "k"}, wire.OK)
}

// A ballot outlives the process. What was accepted under which replica set doesn't, and is then not
// claimed.
func TestBallotsOutliveTheProcess(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.step(step{write, 10, ok, 0})
		r := f.step(step{prepare, 20, ok, 0})
		if string(r.Record.Value) != "10" || !r.Accepted || r.Collected ||
			!r.Record.Ballot.IsZero() {
			t.Errorf("the ballot was answered %+v, want the record that is held", r)
		}
		if r := f.read(); !r.Accepted || r.Version != ver(20) || string(r.Record.Value) != "10" {
			t.Errorf("read %+v, want 10, accepted, and a ballot of 20", r)
		}
		f.stop()
		f = start(t, st, true)
		f.step(step{write, 15, refused, 20})
		f.step(step{writeBack, 10, refused, 20})
		if r := f.read(); r.Accepted || r.Version != ver(20) || string(r.Record.Value) != "10" {
			t.Errorf("after a restart read %+v, want 10, not accepted, and a ballot of 20", r)
		}
		f.step(step{accept, 20, ok, 0})
		if r := f.read(); !r.Accepted || !r.Record.Derived || string(r.Record.Value) != "20" {
			t.Errorf("read %+v, want 20, accepted and derived", r)
		}
	})
}

// A ballot alone is no record: what this node holds of the key by itself is nothing.
func TestLocalShowsNoBallotAlone(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.step(step{prepare, 20, ok, 0})
		if rec, _, held, err := f.Local("k"); held || err != nil {
			t.Errorf("Local = %+v, %v, %v, want none", rec, held, err)
		}
		f.step(step{accept, 20, ok, 0})
		if rec, _, held, err := f.Local("k"); !held || err != nil || string(rec.Value) != "20" {
			t.Errorf("Local = %+v, %v, %v, want what was accepted", rec, held, err)
		}
	})
}

func TestBallotIsDurableBeforeItIsAnswered(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.fail = store.ErrFull
		f.step(step{prepare, 20, wire.Full, 0})
		st.fail = nil
		f.step(step{write, 10, ok, 0})
		st.fail = store.ErrFailed
		f.step(step{prepare, 20, wire.Failed, 0})
		f.step(step{accept, 20, wire.Failed, 0})
	})
}

// The marks of a record travel with it; the sender's ballot doesn't.
func TestWriteBackKeepsTheMarksOfTheRecordAndTheBallotOfTheReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.step(step{prepare, 20, ok, 0})
		req := f.request(writeBack, "k", ver(30), "thirty")
		req.Record.Derived, req.Record.Origin, req.Record.Ballot = true, ver(5), ver(99)
		f.want(req, ok)
		r := f.read()
		if !r.Record.Derived || r.Record.Origin != ver(5) || r.Version != ver(20) {
			t.Errorf("read %+v, want it derived, of origin 5, and a ballot of 20", r)
		}
		req = f.request(write, "k", ver(40), "forty")
		req.Record.Derived, req.Record.Origin = true, ver(5)
		f.want(req, ok)
		if r := f.read(); r.Record.Derived || r.Record.Known() != ver(40) || r.Version != ver(20) {
			t.Errorf("read %+v, want a plain write that leaves the ballot as it was", r)
		}
	})
}

func TestFarBallotsAreRefusedUnlessTheyFollow(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		far := int(time.Now().Add(time.Hour).UnixMilli())
		f.step(step{prepare, far, wire.TooFarAhead, 0})
		f.step(step{accept, far, wire.TooFarAhead, 0})
		set := f.replicas("k")
		f.want(&wire.Request{Op: prepare, ReplicaSet: set, Key: "k", Ballot: ver(far + 1),
			Base: ver(far)}, ok) // it was seen at another replica
		far += int(time.Hour.Milliseconds())
		f.want(&wire.Request{Op: prepare, ReplicaSet: set, Key: "k", Ballot: ver(far),
			Base: ver(int(time.Now().UnixMilli()))}, wire.TooFarAhead)
		f.step(step{writeBack, far, ok, 0})
		f.step(step{prepare, far + 1, ok, 0})
		next := f.request(accept, "k", ver(far+1), "next")
		next.Base = ver(far)
		f.want(next, ok)
	})
}

// A clock that ran ahead may have left a fence behind: the slot's keys must be of use before that
// time has come.
func TestBallotsFollowAFarFence(t *testing.T) {
	bubble(t, func(t *testing.T) {
		far, st := int(time.Now().Add(time.Hour).UnixMilli()), newStore()
		stand(t, st, ver(far), record.Version{})
		f := start(t, st, false)
		f.step(step{prepare, int(time.Now().UnixMilli()), refused, far})
		f.step(step{prepare, far + 1, ok, 0})
		f.step(step{prepare, far + int(time.Hour.Milliseconds()), wire.TooFarAhead, 0})
	})
}

// Up to the watermark all replicas hold the same, so that a tombstone and nothing at all are one.
func TestWatermarkStandsForTombstones(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		stand(t, st, ver(30), ver(30))
		f := start(t, st, false)
		r := f.read()
		if !r.Collected || !r.Record.Deleted || r.Record.Version != ver(30) || !r.Accepted ||
			r.Version != ver(30) {
			t.Errorf("read %+v, want a virtual tombstone at 30", r)
		}
		f.step(step{write, 30, refused, 30}) // the watermark is at that version, but is no value
		pending := f.request(accept, "k", ver(30), "")
		pending.Record.Deleted, pending.Record.Lock = true, &record.Lock{Pending: ver(31)}
		if r := <-f.send(pending); r.Status != refused {
			t.Errorf("a pending tombstone at the watermark is answered %v, want a rejection", r.Status)
		}
		if r := f.step(step{prepare, 40, ok, 0}); !r.Collected || r.Record.Version != ver(30) {
			t.Errorf("the ballot was answered %+v, want a virtual tombstone at 30", r)
		}
		if r := f.read(); !r.Collected || r.Record.Version != ver(30) || !r.Accepted ||
			r.Version != ver(40) {
			t.Errorf("read %+v, want a virtual tombstone at 30 and a ballot of 40", r)
		}
	})
	bubble(t, func(t *testing.T) {
		st := newStore()
		stand(t, st, ver(30), ver(30))
		keys := replicatest.Neighbours("k", 4)
		slotted := func(i int) record.Record {
			return record.Record{Key: keys[i], Version: ver(10 * (i + 1)), Deleted: i != 1,
				Value: []byte{}}
		}
		if err := st.Store.Apply(store.Batch{Records: []record.Record{slotted(0), slotted(1),
			slotted(3)}}); err != nil {
			t.Fatal(err)
		}
		f := start(t, st, false)
		if _, held := st.Head(keys[0]); held {
			t.Error("a tombstone below the watermark is held after a restart")
		}
		for i, want := range []bool{true, false, true, false} {
			r := f.want(&wire.Request{Op: wire.OpRead, ReplicaSet: f.replicas("k"),
				Key: keys[i], HeadOnly: true}, wire.OK)
			if r.Collected != want || (want && r.Record.Version != ver(30)) || (!want &&
				r.Record.Version != ver(10*(i+1))) {
				t.Errorf("read of key %d = %+v, virtual should be %v", i, r, want)
			}
		}
	})
}

// Ballots and fences of the earlier replica set hold in the next one, whether a key is copied alone
// or with its slot.
func TestHandoffsBringBallotsFencesAndCollectedTombstones(t *testing.T) {
	other := replicatest.Neighbours("k", 1)[0]
	answer := func(j *joining, node string, req *wire.Request) *wire.Response {
		resp := pulled(node+"/disk-"+node, j.old, []*placement.ReplicaSet{j.old, req.ReplicaSet})
		if req.Key == "" && req.Slot != hashring.SlotOf("k") {
			return resp
		}
		switch node {
		case "d":
			return nil
		case "b": // has collected the tombstones up to 30
			resp.Report.Fence, resp.Report.Watermark = ver(50), ver(30)
		case "c": // was down when k's second key was deleted
			resp.Report.Fence = ver(45)
			resp.Report.Records = []record.Record{
				{Key: "k", Version: ver(40), Value: []byte("forty"), Ballot: ver(60)},
				{Key: other, Version: ver(10), Value: []byte("ten")},
			}
		}
		switch {
		case req.Key != "":
			resp.Report.Records = slicesOf(resp.Report.Records, req.Key)
		case req.Op == wire.OpCopy:
			resp.Report.Records = slicesOf(resp.Report.Records, req.Keys...)
		}
		return resp
	}
	check := func(t *testing.T, j *joining) {
		t.Helper()
		if r := j.want(j.read(j.now), ok); r.Accepted || r.Version != ver(60) ||
			string(r.Record.Value) != "forty" {
			t.Errorf("read %+v, want forty, not accepted, and a ballot of 60", r)
		}
		if r := j.want(&wire.Request{Op: wire.OpRead, ReplicaSet: j.now, Key: other},
			ok); !r.Record.Deleted || r.Record.Version.Compare(ver(30)) < 0 ||
			r.Version != ver(50) {
			t.Errorf("read of the other key = %+v, want it deleted at 30, and a fence of 50", r)
		}
		req := &wire.Request{Op: write, ReplicaSet: j.now, Key: other,
			Record: record.Record{Key: other, Version: ver(48)}}
		if r := j.want(req, refused); r.Version != ver(50) {
			t.Errorf("a write at 48 is refused above %v, want the fence, 50", r.Version)
		}
	}
	t.Run("key by key", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			st := newStore()
			j := join(t, st, answer)
			check(t, j)
			if h, _ := st.Head(other); !h.Deleted || h.Version != ver(30) {
				t.Errorf("%+v is stored, want a real tombstone at 30", h)
			}
			j.stop()
			check(t, join(t, st, answer))
		})
	})
	t.Run("in the background", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			st := newStore()
			j := join(t, st, answer)
			j.catchUp(t)
			check(t, j)
			p := j.pull(j.now)
			if p.Watermark != ver(30) || p.Fence != ver(50) || len(p.Records) != 1 ||
				p.Records[0].Ballot != ver(60) {
				t.Errorf("tells %+v, want a watermark of 30, a fence of 50 and a ballot of 60", p)
			}
			heads := j.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: j.now,
				Slot: hashring.SlotOf("k"), HeadOnly: true}, ok).Report.Records
			if len(heads) != 1 || heads[0].Ballot != ver(60) || heads[0].Value != nil {
				t.Errorf("tells %+v of the slot, want one record with its ballot and no value",
					heads)
			}
		})
	})
}

func slicesOf(recs []record.Record, keys ...string) (of []record.Record) {
	for _, rec := range recs {
		if slices.Contains(keys, rec.Key) {
			of = append(of, rec)
		}
	}
	return of
}

// After a compare-and-set, memory says all but the value: pages and lists don't read the disk.
func TestHeadsAfterACompareAndSetComeFromMemory(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		prepare := f.request(wire.OpPrepare, "k", record.Version{}, "")
		prepare.Record, prepare.Ballot = record.Record{}, ver(20)
		f.want(prepare, wire.OK)
		f.want(f.request(wire.OpAccept, "k", ver(20), "v"), wire.OK)
		f.store.looked = func() { t.Error("the disk was read") }
		req := &wire.Request{Op: wire.OpHandoff, HeadOnly: true, ReplicaSet: f.replicas("k"),
			Slot: hashring.SlotOf("k")}
		want := record.Record{Key: "k", Version: ver(20), Derived: true, Ballot: ver(20)}
		page := f.want(req, wire.OK).Report.Records
		if len(page) != 1 || !reflect.DeepEqual(page[0], want) {
			t.Errorf("the page has %+v, want %+v", page, want)
		}
		if got, err := f.Stored("k", false); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("Stored = %+v, %v, want %+v", got, err, want)
		}
	})
}

// A replica takes a watermark only if it has fenced the slot, and fences only while in sync.
func TestWatermarkNeedsAFence(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "k", ver(10), ""), wire.OK)
		slot, set := hashring.SlotOf("k"), f.replicas("k")
		f.want(&wire.Request{Op: wire.OpCollect, ReplicaSet: set, Slot: slot, Ballot: ver(20)},
			wire.BadRequest)
		next := later(1, "a", "b", "x")
		f.want(&wire.Request{Op: wire.OpFence, ReplicaSet: next, Slot: slot, Ballot: ver(20)},
			wire.NotReady)
		f.want(&wire.Request{Op: wire.OpFence, ReplicaSet: set, Slot: slot,
			Ballot: record.Version{HLC: 1 << 63}}, wire.TooFarAhead)
		page := f.want(&wire.Request{Op: wire.OpFence, ReplicaSet: set, Slot: slot,
			Ballot: ver(20)}, wire.OK).Report
		if len(page.Records) != 1 || page.Fence != ver(20) || !page.Watermark.IsZero() {
			t.Errorf("fenced: %+v, want the record and the fence", page)
		}
		f.want(f.request(wire.OpWrite, "k", ver(15), "late"), wire.Rejected)
		f.want(&wire.Request{Op: wire.OpCollect, ReplicaSet: set, Slot: slot, Ballot: ver(20)},
			wire.OK)
		f.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: next, Slot: slot}, wire.OK)
		for _, op := range []wire.Op{wire.OpFence, wire.OpCollect, wire.OpRepair} {
			req := &wire.Request{Op: op, ReplicaSet: set, Slot: slot, Ballot: ver(20)}
			if op == wire.OpRepair {
				req.Key, req.Record = "k", record.Record{Key: "k", Version: ver(30)}
			}
			f.want(req, wire.OldEpoch)
			req.ReplicaSet = next
			f.want(req, wire.NotReady) // not in sync
		}
	})
}
