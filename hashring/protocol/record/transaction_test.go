package record_test

import (
	"reflect"
	"testing"
	"time"

	"ringkv/hashring/protocol/record"
)

var (
	transaction = record.Version{HLC: 8, Writer: 5}
	afterwards  = record.Version{HLC: 9}
)

func TestVerdicts(t *testing.T) {
	id, ballot := transaction, record.BallotOf(transaction)
	for name, test := range map[string]struct {
		decision record.Record
		want     record.Verdict
	}{
		"no record":          {record.Record{}, record.Undecided},
		"older watermark":    {record.Record{Version: ballot, Deleted: true}, record.Undecided},
		"commit":             {record.Record{Version: id}, record.Committed},
		"commit, again":      {record.Record{Version: afterwards, Origin: id}, record.Committed},
		"abort":              {record.Record{Version: afterwards, Origin: ballot, Deleted: true}, record.Aborted},
		"deleted commit":     {record.Record{Version: afterwards, Origin: id, Deleted: true}, record.Finished},
		"watermark after it": {record.Record{Version: afterwards, Deleted: true}, record.Forgotten},
	} {
		if got := record.VerdictOf(id, test.decision); got != test.want {
			t.Errorf("%s: verdict %d, want %d", name, got, test.want)
		}
	}
}

func TestDecisionKeys(t *testing.T) {
	key := record.DecisionKey(transaction)
	if id, ok := record.TransactionOf(key); !ok || id != transaction {
		t.Errorf("TransactionOf(%q) = %v, %v", key, id, ok)
	}
	for _, other := range []string{transaction.String(), record.DecisionPrefix, key + "0"} {
		if _, ok := record.TransactionOf(other); ok {
			t.Errorf("%q is taken for the key of a decision", other)
		}
	}
	for _, prefix := range []string{"", record.ReservedPrefix, record.DecisionPrefix} {
		if !record.Hidden(prefix, key) || record.SkipHidden(prefix, key) <= record.DecisionKey(afterwards) {
			t.Errorf("a list of %q shows decisions, or reads each of them", prefix)
		}
	}
}

func TestUnfinishedRecords(t *testing.T) {
	held := record.Record{Key: "k", Version: record.BallotOf(transaction), Lock: &record.Lock{Session: "s"}}
	pending, key := held.WithPending(transaction), record.DecisionKey(transaction)
	next := record.Record{Key: "k", Version: transaction, Value: []byte("new")}
	for name, test := range map[string]struct {
		record.Record
		unfinished bool
	}{
		"the original":     {held, false},
		"pending":          {pending, true},
		"aborted":          {pending.Resolved(nil), false},
		"decision":         {record.Record{Key: key, Version: afterwards}, true},
		"deleted decision": {record.Record{Key: key, Version: afterwards, Deleted: true}, false},
		"ballot alone":     {record.Record{Key: key, Ballot: afterwards}, false},
	} {
		if got := test.Unfinished(); got.IsZero() == test.unfinished || (test.unfinished && got != transaction) {
			t.Errorf("%s: Unfinished() = %v", name, got)
		}
	}
	if got := pending.Resolved(nil); !reflect.DeepEqual(got, held) {
		t.Errorf("after an abort, the record is %+v, want %+v", got, held)
	}
	if got := pending.Resolved(map[string]record.Record{"k": next}); !reflect.DeepEqual(got, next) {
		t.Errorf("after a commit, the record is %+v, want %+v", got, next)
	}
}

func someChanges() []record.Record {
	changes := []record.Record{
		{Key: "a/\"<ä>\u2028", Value: []byte("two\nlines\xff"), Type: "text/\xff", Flags: 1<<64 - 1, Expires: 7, Created: 6,
			Origin: record.Version{HLC: 1},
			Lock:   &record.Lock{Session: "s", Index: 2, Delete: true, Delay: time.Second}},
		{Key: "deleted", Deleted: true, Lock: &record.Lock{Until: 9}},
		{Key: "empty", Lock: new(record.Lock)},
		{Key: "last", Value: []byte("\n"), Lock: new(record.Lock)},
	}
	for i := range changes {
		changes[i].Version, changes[i].Derived = transaction, true
	}
	return changes
}

func TestChangesRoundTrip(t *testing.T) {
	want := someChanges()
	value := record.EncodeChanges(want)
	got, err := record.DecodeChanges(transaction, value)
	if err != nil || len(got) != len(want) {
		t.Fatalf("%d changes, %v, want %d", len(got), err, len(want))
	}
	for _, r := range want {
		if !reflect.DeepEqual(got[r.Key], r) {
			t.Errorf("decoded %+v, want %+v", got[r.Key], r)
		}
	}
	for n := range value {
		if _, err := record.DecodeChanges(transaction, value[:n]); err == nil {
			t.Errorf("the first %d of %d bytes pass for a decision", n, len(value))
		}
	}
}

// FuzzDecodeChanges checks that whatever is decoded isn't pending, and survives another round trip.
func FuzzDecodeChanges(f *testing.F) {
	f.Add(record.EncodeChanges(someChanges()))
	f.Add([]byte(`[{"key":"k","size":-1}]`))
	f.Add([]byte(`[{"key":"k","lock":{"pending":"` + transaction.String() + `"}},null]` + "\nrest"))
	f.Fuzz(func(t *testing.T, value []byte) {
		changes, err := record.DecodeChanges(transaction, value)
		if err != nil {
			return
		}
		var records []record.Record
		for key, r := range changes {
			if r.Key != key || r.Version != transaction || !r.Ordered() || !r.Pending().IsZero() {
				t.Fatalf("%q is changed to %+v", key, r)
			}
			records = append(records, r)
		}
		again, err := record.DecodeChanges(transaction, record.EncodeChanges(records))
		if err != nil || !reflect.DeepEqual(again, changes) {
			t.Fatalf("%+v becomes %+v, %v", changes, again, err)
		}
	})
}
