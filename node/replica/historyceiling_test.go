package replica_test

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func (f *fixture) joining(key string, id record.Version) *wire.Request {
	return &wire.Request{Op: wire.OpPrepare, ReplicaSet: f.replicas(key), Key: key,
		Ballot: record.BallotOf(id), Intent: true, Transaction: true}
}

func (f *fixture) pendingOn(key string, id record.Version) *wire.Request {
	req := f.request(wire.OpAccept, key, record.BallotOf(id), "old")
	req.Record = req.Record.WithPending(id)
	return req
}

func (f *fixture) queryAt(t *testing.T, key string, at record.Version) {
	t.Helper()
	if _, err := f.Past(t.Context(), asof.Query{Key: key, From: at, To: at, Most: 1}); err != nil {
		t.Fatal(err)
	}
}

// The query doesn't see the pending record, which isn't on disk yet. So that has to see the query.
func TestAHistoryQueryCountsUntilThePendingRecordIsDurable(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.want(f.joining("k", ver(6)), wire.OK)
		st.gate = make(chan struct{})
		accept := f.send(f.pendingOn("k", ver(6)))
		synctest.Wait()
		f.queryAt(t, "", ver(7))
		close(st.gate)
		if r := <-accept; r.Status != wire.Rejected || !r.Version.After(ver(7)) {
			t.Errorf("the accept gets %v, and has to be above %v", r.Status, r.Version)
		}
		f.want(f.pendingOn("k", ver(6)), wire.Rejected) // although it is stored
		f.want(f.request(wire.OpAccept, "k", ver(6), "rolled back"), wire.OK)
		f.want(f.joining("k", ver(7)), wire.BelowCeiling)
		f.want(f.pendingOn("k", ver(8)), wire.OK)
	})
}

func TestAHistoryQueryForOneKeyLeavesOtherSlotsAlone(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.queryAt(t, "k", ver(7))
		f.want(f.joining("k", ver(6)), wire.BelowCeiling)
		f.want(f.joining("other", ver(6)), wire.OK)
		f.want(f.acquiring("k", ver(6)), wire.OK)
	})
}

func TestALogRaisesTheCeilingToItsEndOnlyIfItSaysSo(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		for i, want := range []wire.Status{wire.OK, wire.BelowCeiling} {
			q := asof.Query{From: ver(1), To: ver(9), Ceiling: []record.Version{{}, ver(9)}[i], Most: 1}
			if _, err := f.Past(t.Context(), q); err != nil {
				t.Fatal(err)
			}
			f.want(f.joining([]string{"k", "other"}[i], ver(6)), want)
		}
	})
}

func TestAHistoryQueryWaitsForItsTime(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		for i, c := range []struct{ ahead, want time.Duration }{ // of fake time
			{time.Second, time.Second}, {2 * time.Second, 2 * time.Second}, {time.Hour, 0},
		} {
			began := time.Now()
			if f.queryAt(t, "", record.At(began.Add(c.ahead))); time.Since(began) != c.want {
				t.Errorf("query %d takes %v, want %v", i, time.Since(began), c.want)
			}
			f.want(f.joining("k", record.At(began)), wire.BelowCeiling)
		}
		f.want(f.joining("k", record.At(time.Now().Add(time.Millisecond))), wire.OK)
	})
}

func TestARestartKeepsTransactionsAboveEarlierHistoryQueries(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		f := start(t, st, true)
		f.want(f.joining("k", ver(6)), wire.OK)
		f = start(t, st, true)
		f.want(f.pendingOn("k", ver(6)), wire.Rejected)
	})
}
