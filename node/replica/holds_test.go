package replica_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func (f *fixture) listWith(prefix string, o wire.ListOptions) *wire.SlotReport {
	f.t.Helper()
	return f.want(&wire.Request{Op: wire.OpList, Key: prefix, Limit: 100, List: o}, wire.OK).Report
}

// wantDelay sends a request, whose answer has to take so much fake time.
func (f *fixture) wantDelay(req *wire.Request, want time.Duration) {
	f.t.Helper()
	began := time.Now()
	f.want(req, wire.OK)
	if took := time.Since(began); took != want {
		f.t.Errorf("op %d of %q takes %v, want %v", req.Op, req.Key, took, want)
	}
}

func TestABatchWaitsForAHoldDuringTheWritersTurnInAnotherFolder(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.listWith("free/", wire.ListOptions{Holder: 1, Hold: wire.MaxHold})
		time.Sleep(wire.MaxHold / 2)
		f.listWith("free/", wire.ListOptions{Holder: 1})
		ends := time.Now().Add(wire.MaxHold)
		f.listWith("held/", wire.ListOptions{Holder: 2, Hold: wire.MaxHold})
		f.wantDelay(f.batchOf(wire.OpPrepareBatch, ver(1), "free/a"), 0)
		f.wantDelay(f.batchOf(wire.OpPrepareBatch, ver(1), "free/b", "held/a"), time.Until(ends))
	})
}

func TestAHoldDelaysOnlyNewChangesOfItsFolder(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.preparing("app/begun", ver(1)), wire.OK)
		f.listWith("app/", wire.ListOptions{Holder: 1, Hold: wire.MaxHold})
		f.listWith("app/", wire.ListOptions{Holder: 2, Hold: wire.MaxHold})
		reading := f.preparing("app/read", ver(1))
		reading.Reading = true
		for _, req := range []*wire.Request{f.request(wire.OpWrite, "other", ver(1), "v"), reading,
			f.request(wire.OpAccept, "app/begun", ver(1), "v"), f.request(wire.OpWriteBack, "app/repaired", ver(1), "v")} {
			f.wantDelay(req, 0)
		}
		// The prepare would make the node reject the write if it overtook that.
		write, prepare := f.send(f.request(wire.OpWrite, "app/k", ver(1), "v")), f.send(f.preparing("app/k", ver(2)))
		f.listWith("app/", wire.ListOptions{Holder: 1})
		synctest.Wait()
		if len(write)+len(prepare) > 0 {
			t.Fatal("a change has passed the hold of the second list")
		}
		f.listWith("app/", wire.ListOptions{Holder: 2})
		synctest.Wait()
		if len(write)+len(prepare) != 2 || (<-write).Status != wire.OK {
			t.Error("the changes don't go on in their order after the last release")
		}
	})
}

func TestTheFirstAnswerOfAHoldHasTheWritesUnderWay(t *testing.T) {
	const length = 640 * time.Millisecond
	hold := &wire.Request{Op: wire.OpList, Key: "app/", Limit: 100, List: wire.ListOptions{Holder: 1, Hold: length}}
	for name, tc := range map[string]struct {
		op          wire.Op
		arrives     time.Duration // after the hold, or before it if zero
		stored      time.Duration
		wantRecords int
		wantDelay   time.Duration
	}{
		"a write waits for the disk":      {wire.OpWrite, 0, 30 * time.Millisecond, 1, 40 * time.Millisecond},
		"an accept arrives soon":          {wire.OpAccept, 5 * time.Millisecond, 30 * time.Millisecond, 1, 30 * time.Millisecond},
		"a stalled disk delays no answer": {wire.OpWrite, 0, time.Second, 0, length / 8},
	} {
		bubble(t, func(t *testing.T) {
			st := newStore()
			f := start(t, st, true)
			f.want(f.preparing("app/k", ver(1)), wire.OK)
			st.gate = make(chan struct{})
			time.AfterFunc(tc.stored, func() { close(st.gate) })
			time.AfterFunc(tc.arrives, func() { f.send(f.request(tc.op, "app/k", ver(1), "v")) })
			synctest.Wait()
			began := time.Now()
			records := slices.DeleteFunc(f.want(hold, wire.OK).Report.Records, func(r record.Record) bool { return !r.Exists() })
			if took := time.Since(began); len(records) != tc.wantRecords || took != tc.wantDelay {
				t.Errorf("%s: %d records after %v, want %d after %v", name, len(records), took, tc.wantRecords, tc.wantDelay)
			}
			f.wantDelay(hold, 0)
			<-st.gate
		})
	}
}

func TestAHoldMayEndWithAnAnswer(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.listWith("app/", wire.ListOptions{Holder: 1, Hold: wire.MaxHold})
		write := f.send(f.request(wire.OpWrite, "app/k", ver(1), "v"))
		if report := f.listWith("app/", wire.ListOptions{Holder: 1, Hold: wire.HoldUntilAnswer}); len(report.Records) > 0 {
			t.Error("the answer has the held write")
		}
		synctest.Wait()
		if len(write) == 0 {
			t.Error("the write is still held after the answer")
		}
	})
}

func TestWritersGetHalfOfTheTimeWhateverGatewaysAskFor(t *testing.T) {
	for _, asked := range []time.Duration{wire.MaxHold, time.Hour} {
		bubble(t, func(t *testing.T) {
			f, longest := start(t, newStore(), true), min(asked, wire.MaxFarHold)
			prefixes := []string{"app/", "app", "", "app/k"}
			var writes []<-chan wire.Response
			const step, steps = 10 * time.Millisecond, 1000
			free, heldSince := 0, time.Now()
			for i := range steps {
				f.listWith(prefixes[i%len(prefixes)], wire.ListOptions{Holder: uint64(1 + i), Hold: asked})
				if len(writes) == 0 {
					writes, heldSince = append(writes, f.send(f.request(wire.OpWrite, "app/k", ver(1+i), "v"))), time.Now()
				}
				synctest.Wait()
				switch {
				case len(writes[0]) > 0:
					writes, free = nil, free+1
				case time.Since(heldSince) > longest:
					t.Fatalf("a write has waited for %v", time.Since(heldSince))
				}
				time.Sleep(step)
			}
			if free < steps*45/100 || free == steps {
				t.Errorf("with holds of %v, writes were free at %d of %d moments", asked, free, steps)
			}
		})
	}
}

func TestAListSaysForHowLongItsRecordsHaveBeenThere(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		wantAge := func(when string, want time.Duration) {
			t.Helper()
			if got := f.listWith("app/", wire.ListOptions{Ages: true}).Ages.Records; got != want {
				t.Errorf("%s, the age is %v, want %v", when, got, want)
			}
		}
		time.Sleep(time.Hour)
		f.want(f.request(wire.OpWrite, "app/a", ver(5), "v"), wire.OK)
		time.Sleep(time.Second)
		f.want(f.request(wire.OpWrite, "other", ver(6), "v"), wire.OK)
		wantAge("after a later write of another folder", time.Second)
		for i := range 2000 {
			f.want(f.request(wire.OpWrite, "other", ver(7+i), "v"), wire.OK)
		}
		if got := f.listWith("app/", wire.ListOptions{Ages: true}).Ages.Records; got > time.Second {
			t.Errorf("after many batches, the age is %v", got)
		}
		time.Sleep(time.Second)
		deletion := f.request(wire.OpWrite, "app/b", ver(2), "")
		deletion.Record.Deleted = true
		f.want(deletion, wire.OK)
		wantAge("after a tombstone from a clock that is behind", 0)
	})
}

func TestALongListKeepsTransactionsFromCommittingBeforeItsCut(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		time.Sleep(time.Hour)
		prepare := f.acquiring("app/a", record.At(time.Now().Add(-time.Second)))
		prepare.Locking, prepare.Transaction = false, true
		f.want(&wire.Request{Op: wire.OpList, Key: "app/", Limit: 1, Ballot: record.At(time.Now())}, wire.OK)
		f.want(prepare, wire.BelowCeiling)
	})
}
