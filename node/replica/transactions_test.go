package replica_test

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/store"
)

func TestReadsLearnOfATransactionsIntent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		want := func(after string, inTransaction bool) {
			t.Helper()
			if r := f.want(f.readUpTo("k", record.Version{}), wire.OK); r.InTransaction != inTransaction ||
				(r.InTransaction && r.Accepted) {
				t.Errorf("after %s: InTransaction is %v, Accepted %v", after, r.InTransaction, r.Accepted)
			}
		}
		prepare := func(ms int, intent, transaction bool) {
			f.want(&wire.Request{Op: wire.OpPrepare, ReplicaSet: f.replicas("k"), Key: "k", Ballot: ver(ms),
				Intent: intent, Transaction: transaction}, wire.OK)
		}
		f.want(f.request(wire.OpWrite, "k", ver(1), "v"), wire.OK)
		prepare(2, true, true)
		want("its prepare", true)
		prepare(3, false, false)
		want("a higher ballot", false)
		prepare(4, true, false)
		want("another intent", false)
		prepare(5, true, true)
		f.want(f.request(wire.OpAccept, "k", ver(5), "v"), wire.OK)
		want("its accept", false)
	})
}

// holding returns a store with these records.
func holding(t *testing.T, records ...record.Record) *troubledStore {
	t.Helper()
	st := newStore()
	if err := st.Apply(store.Batch{Records: records}); err != nil {
		t.Fatal(err)
	}
	return st
}

// ordered returns a record as a transaction leaves it.
func ordered(key, value string) record.Record {
	return record.Record{Key: key, Version: ver(8), Derived: true, Value: []byte(value), Lock: new(record.Lock)}
}

func TestListsSendTheValuesThatTransactionsWrote(t *testing.T) {
	bubble(t, func(t *testing.T) {
		big := strings.Repeat("v", record.LargeValue*3/4)
		f := start(t, holding(t, ordered(record.DecisionKey(ver(9)), "[]\n"), ordered("a", "1"),
			ordered("b", "old").WithPending(ver(9)), ordered("c", big), ordered("d", big), ordered("e", big),
			ordered("f", "2").WithPending(ver(9))), true)
		var got []string
		list := &wire.Request{Op: wire.OpList, Limit: 9, Even: true, Odd: true}
		for _, rec := range f.want(list, wire.OK).Report.Records {
			if rec.Lock == nil {
				t.Errorf("%q comes without its lock", rec.Key)
			}
			got = append(got, fmt.Sprint(len(rec.Value), !rec.Pending().IsZero()))
		}
		whole := fmt.Sprint(len(big), false)
		want := []string{"1 false", "0 true", whole, whole, "0 false", "0 true"} // e doesn't fit
		if !slices.Equal(got, want) {
			t.Errorf("sizes and whether they are pending: %q, want %q", got, want)
		}
	})
}

func TestListsSkipSubfoldersThatTransactionsWrote(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var records []record.Record
		for i := range 300 {
			records = append(records, ordered(fmt.Sprintf("%d/%03d", i/100, i), "v"))
		}
		records[100].Lock = &record.Lock{Index: 1} // so that the list reads it, and finds the damage
		f := start(t, holding(t, records...), true)
		want := func(keys string) {
			t.Helper()
			p := f.want(&wire.Request{Op: wire.OpList, Limit: 500, List: wire.ListOptions{Separator: "/"}},
				wire.OK).Report
			got := ""
			for _, rec := range p.Records {
				got += rec.Key + " "
			}
			if got += fmt.Sprint("more: ", p.More); got != keys {
				t.Errorf("the page is %.100q, want %q", got, keys)
			}
		}
		want("0/000 1/100 2/200 more: false")
		f.store.damage("1/100") // the gateway can't tell that its subfolder was skipped
		want("0/000 1/100 more: true")
	})
}

// A list of the longest heads passes a connection that takes only small values.
func TestAPageOfPendingRecordsFitsIntoAMessage(t *testing.T) {
	lock := &record.Lock{Session: strings.Repeat("s", record.MaxSession), Pending: ver(9)}
	var records []record.Record
	for i := range wire.MaxList {
		records = append(records, record.Record{Key: fmt.Sprintf("%0400d", i), Version: ver(8), Origin: ver(1),
			Ballot: ver(10), Lock: lock})
	}
	f := start(t, holding(t, records...), true)
	server := wire.NewServer(wire.ServerOptions{Node: "a", Replicas: 3, MaxValue: 1 << 10}, f)
	web := httptest.NewServer(server)
	defer web.Close()
	defer server.Close()
	pool := wire.NewPool(wire.PoolOptions{Replicas: 3, MaxValue: 1 << 10})
	defer pool.Close()
	answer := make(chan wire.Reply, 1)
	pool.Send("a", web.Listener.Addr().String(), &wire.Request{Op: wire.OpList, Limit: wire.MaxList},
		time.Now().Add(time.Minute), answer)
	got := <-answer
	if got.Err != nil || got.Response.Status != wire.OK || *got.Response.Report.Records[0].Lock != *lock {
		t.Errorf("%v %v %s", got.Err, got.Response.Status, got.Response.Detail)
	}
}
