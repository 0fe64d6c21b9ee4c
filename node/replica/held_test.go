package replica_test

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/store"
)

// fast asks to store k at a version that was stamped without a query.
func (f *fixture) fast(at int) <-chan wire.Response {
	req := f.request(wire.OpWrite, "k", ver(at), "fast")
	req.AskedFirst = false
	return f.send(req)
}

// wantHad checks that a write at that version is refused, and what is said of it.
func (f *fixture) wantHad(at int, want wire.Held) {
	f.t.Helper()
	if r := <-f.fast(at); r.Status != wire.Rejected || r.EverHeld != want {
		f.t.Errorf("a write at %d: %v, had %d, want it rejected, had %d", at, r.Status,
			r.EverHeld, want)
	}
}

const (
	accepted = wire.HeldAccepted
	never    = wire.HeldNever
	unknown  = wire.HeldUnknown
)

func TestRefusedWritesAreToldWhetherTheyWereHeld(t *testing.T) {
	type had = map[int]wire.Held
	for name, row := range map[string]struct {
		fence, watermark int
		steps            []step
		want             had
	}{
		"accepted and replaced": {steps: []step{{write, 20, ok, 0}, {write, 30, ok, 0}},
			want: had{20: accepted, 10: never, 25: never}},
		"by whatever way": {steps: []step{{writeBack, 20, ok, 0}, {prepare, 30, ok, 0},
			{accept, 30, ok, 0}, {write, 40, ok, 0}},
			want: had{20: accepted, 30: accepted, 35: never}},
		"a write to an absent key": {steps: []step{{write, 20, ok, 0}},
			want: had{10: never}},
		"a plain one isn't covered by it": {steps: []step{{write, 20, ok, 0}, {write, 10, ok, 0}},
			want: had{10: never}},
		"copied from another replica": {steps: []step{{wire.OpRepair, 20, ok, 0},
			{write, 30, ok, 0}},
			want: had{20: unknown, 10: never, 25: never}},
		"below a ballot that is held": {steps: []step{{write, 10, ok, 0}, {prepare, 40, ok, 0},
			{accept, 40, ok, 0}},
			want: had{10: accepted, 20: unknown}},
		"below a ballot that was replaced": {steps: []step{{write, 10, ok, 0}, {prepare, 40, ok, 0},
			{write, 50, ok, 0}},
			want: had{20: unknown, 45: never}},
		"below a ballot that wasn't accepted": {steps: []step{{write, 10, ok, 0},
			{prepare, 40, ok, 0}},
			want: had{20: unknown}},
		"below what was accepted without a promise": {steps: []step{{write, 10, ok, 0},
			{accept, 40, ok, 0}},
			want: had{20: never}},
		"up to the fence": {fence: 30, steps: []step{{write, 40, ok, 0}},
			want: had{25: unknown, 30: unknown, 35: never}},
		"up to the watermark": {fence: 30, watermark: 30, steps: []step{{write, 40, ok, 0}},
			want: had{25: unknown, 30: unknown, 35: never}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				st := newStore()
				stand(t, st, ver(row.fence), ver(row.watermark))
				f := start(t, st, false)
				for _, s := range row.steps {
					f.step(s)
				}
				for at, want := range row.want {
					f.wantHad(at, want)
				}
			})
		})
	}
}

// Of sixteen versions all is known, of those before them nothing.
func TestLongPastsAreForgottenFromTheirBeginning(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		for at := 10; at <= 180; at += 10 {
			f.step(step{write, at, ok, 0})
		}
		for at, want := range map[int]wire.Held{5: unknown, 10: unknown, 20: unknown, 25: never,
			30: accepted, 170: accepted, 175: never} {
			f.wantHad(at, want)
		}
	})
}

// What was held before a restart isn't known, and must not be taken for never.
func TestPastsDoNotOutliveTheProcess(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.step(step{write, 20, ok, 0})
		f.step(step{write, 30, ok, 0})
		f.stop()
		f = start(t, st, true)
		for _, at := range []int{10, 20, 25} {
			f.wantHad(at, unknown)
		}
		f.step(step{write, 40, ok, 0})
		for at, want := range map[int]wire.Held{10: unknown, 20: unknown, 25: unknown, 30: unknown,
			35: never} {
			f.wantHad(at, want)
		}
	})
}

// "Never" rests on what is held instead. Before that is durable, a crash would let in what was
// never to be.
func TestRefusalsWaitForWhatTheyRestOn(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.gate = make(chan struct{})
		f.send(f.request(write, "other", ver(1), "holds up the disk"))
		synctest.Wait() // it has begun
		newer := f.send(f.request(write, "k", ver(20), "newer"))
		refusal := f.fast(10)
		st.gate <- struct{}{}
		synctest.Wait() // all that can be answered is
		select {
		case r := <-refusal:
			close(st.gate) // or the replica could never stop
			t.Fatalf("a write is refused (%v) while what it rests on isn't durable", r.Status)
		default:
		}
		st.fail = store.ErrFull
		st.gate <- struct{}{}
		if a, b := <-newer, <-refusal; a.Status != wire.Full || b.Status != wire.Full {
			t.Errorf("what couldn't be stored is answered %v, and what it rests on %v", a.Status,
				b.Status)
		}
		close(st.gate)
		st.fail = nil
		f.step(step{write, 15, ok, 0})
		f.step(step{write, 30, ok, 0})
		f.wantHad(20, never)
		f.wantHad(15, accepted)
	})
}

// A full disk refuses what has to be written, and nothing else.
func TestFullDiskAnswersWhatNeedsNoWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.step(step{write, 20, ok, 0})
		st.gate = make(chan struct{})
		st.fail = store.ErrFull
		f.send(f.request(write, "other", ver(1), "holds up the disk"))
		synctest.Wait() // it has begun, and the next two share a batch
		newer := f.send(f.request(write, "k", ver(30), "newer"))
		back := f.send(f.request(wire.OpWriteBack, "k", ver(20), "v"))
		st.gate <- struct{}{}
		st.gate <- struct{}{}
		if a, b := <-newer, <-back; a.Status != wire.Full || b.Status != wire.OK {
			t.Errorf("a new write is answered %v, and what is stored already %v", a.Status,
				b.Status)
		}
		close(st.gate)
	})
}

// A version that came with a handoff is held, though it was accepted in no write of this replica
// set. What was accepted in one replica set was not accepted in the next.
func TestAcceptedInOneEpochIsNotAcceptedInAnother(t *testing.T) {
	bubble(t, func(t *testing.T) {
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			return pulled(node+"/disk-"+node, j.old, []*placement.ReplicaSet{j.old, req.ReplicaSet},
				record.Record{Key: req.Key, Version: ver(10)})
		})
		had := func(c *placement.ReplicaSet, at int, want wire.Held) {
			t.Helper()
			req := &wire.Request{Op: wire.OpWrite, ReplicaSet: c, Key: "k",
				Record: record.Record{Key: "k", Version: ver(at)}}
			if r := j.want(req, wire.Rejected); r.EverHeld != want {
				t.Errorf("in generation %d a write at %d had %d, want %d", c.Epoch, at, r.EverHeld,
					want)
			}
		}
		for _, at := range []int{20, 30} {
			j.want(&wire.Request{Op: wire.OpWrite, ReplicaSet: j.now, Key: "k",
				Record: record.Record{Key: "k", Version: ver(at)}}, ok)
		}
		had(j.now, 10, unknown)
		had(j.now, 20, accepted)
		had(j.now, 25, never)
		next := later(2, "a", "b", "c")
		had(next, 20, unknown)
		had(next, 25, never)
	})
}

// A damaged record is replaced by what others hold. What it was is lost, and everything up to that
// moment unknown.
func TestNothingIsKnownFromBeforeARepair(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", replicatest.OnDisk)
		time.Sleep(10 * time.Second) // fake time
		lost, key := s.At(0), "key7"
		s.Write(key, s.At(time.Second), "older", "a", "b", replicatest.OnDisk)
		s.Write(key, lost, "value-7.", replicatest.OnDisk)
		s.Kill(replicatest.OnDisk)
		s.Damage(replicatest.OnDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		s.Start(replicatest.OnDisk)
		time.Sleep(2 * time.Minute)
		s.WantHeld(key, "older", "a", "b", replicatest.OnDisk)
		s.Write(key, s.At(0), "newer", "a", "b", replicatest.OnDisk)
		again := s.Record(key, lost, "value-7.")
		resp := s.Ask(replicatest.OnDisk, &wire.Request{Op: wire.OpWrite, Key: key, Record: again})
		if resp.Status != wire.Rejected || resp.EverHeld != unknown {
			t.Errorf("the write that was lost: %v, had %d, want it rejected, had %d", resp.Status,
				resp.EverHeld, unknown)
		}
	})
}
