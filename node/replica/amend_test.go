package replica_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

// wantHistory checks the lines of the key k, each as its millisecond and its value.
func (f *fixture) wantHistory(from record.Version, want string) {
	f.t.Helper()
	lines, _, err := f.store.Past(f.t.Context(), asof.Query{Key: "k", From: from, To: asof.Never, Values: true, Most: 100},
		func(int) store.Counts { return store.Counts{} })
	var got []string
	for _, l := range lines {
		if l.Void {
			l.Value = []byte("void")
		}
		got = append(got, fmt.Sprintf("%d=%s", l.Version.HLC>>11, l.Value))
	}
	if strings.Join(got, " ") != want || err != nil {
		f.t.Errorf("history has %q, %v, want %q", got, err, want)
	}
}

func TestEachAcknowledgedWriteIsInHistory(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		st.gate = make(chan struct{})
		first := f.send(f.request(wire.OpWrite, "k", ver(1), "first"))
		synctest.Wait()
		batched, newest := f.send(f.request(wire.OpWrite, "k", ver(2), "batched")), f.send(f.request(wire.OpWrite, "k", ver(4), "newest"))
		close(st.gate)
		for _, answer := range []<-chan wire.Response{first, batched, newest} {
			if got := <-answer; got.Status != wire.OK {
				t.Fatal(got.Status)
			}
		}
		f.want(f.request(wire.OpWrite, "k", ver(3), "overlapped"), wire.OK)
		f.wantRead("k", "newest")
		f.wantHistory(record.Version{}, "1=first 2=batched 3=overlapped 4=newest")
	})
}

func TestAVoidOutranksALineThatComesLater(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(&wire.Request{Op: wire.OpVoid, ReplicaSet: f.replicas("k"), Key: "k", Ballot: ver(2), Base: ver(3)}, wire.OK)
		f.want(f.request(wire.OpWrite, "k", ver(1), "old"), wire.OK)
		f.wantRead("k", "old")
		f.want(f.request(wire.OpWrite, "k", ver(2), "loser"), wire.OK)
		f.wantHistory(record.Version{}, "1=old 2=void")
	})
}

func TestAnAmendmentLeavesANewerRecordAsItIs(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(&wire.Request{Op: wire.OpPrepare, ReplicaSet: f.replicas("k"), Key: "k", Ballot: ver(3)}, wire.OK)
		f.want(f.request(wire.OpWrite, "k", ver(5), "newer"), wire.OK)
		f.want(f.request(wire.OpAmend, "k", ver(2), "built on"), wire.OK)
		f.wantRead("k", "newer")
		f.wantHistory(ver(4), "2=built on 5=newer") // the ballot alone hides nothing
		f.want(f.request(wire.OpAmend, "k", ver(6), "missed"), wire.OK)
		f.wantRead("k", "missed")
	})
}

func TestAnOldValueIsFollowedByItsTombstone(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		deletion := f.request(wire.OpWrite, "k", ver(5), "")
		deletion.Record.Deleted = true
		f.want(deletion, wire.OK)
		f.want(f.request(wire.OpWrite, "k", ver(4), "overlapped"), wire.OK)
		last := f.store.applies[len(f.store.applies)-1]
		if len(last.Old) != 1 || len(last.Records) != 1 || !last.Records[0].Deleted || last.Records[0].Version != ver(5) {
			t.Errorf("the batch has the old lines %v, and the records %v", last.Old, last.Records)
		}
	})
}

func TestNoLateWriteEntersAnErasedHistory(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "k", ver(5), "rotated"), wire.OK)
		if err := f.BeginErasure(t.Context(), "k", ver(5)); err != nil {
			t.Fatal(err)
		}
		f.want(f.request(wire.OpWrite, "k", ver(3), "secret"), wire.Rejected)
		f.want(f.request(wire.OpAmend, "k", ver(4), "secret"), wire.NotReady)
		f.want(f.request(wire.OpWrite, "k", ver(7), "newest"), wire.OK)
		f.want(f.request(wire.OpWrite, "k", ver(6), "later"), wire.OK)
		f.wantHistory(record.Version{}, "5=rotated 6=later 7=newest")
	})
}
