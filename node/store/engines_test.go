package store_test

import (
	"reflect"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore"
)

// An opener opens the store under test: an empty one at first, and later the same one again.
type opener func(t *testing.T) store.Store

// engines are the engines that there are. Each call gives an opener of another store.
var engines = map[string]func(t *testing.T) opener{
	"json": func(t *testing.T) opener {
		d, err := disk.OpenOS(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		return openJSON(d, jsonstore.Options{})
	},
	"json, small segments": func(*testing.T) opener {
		return openJSON(faulty.New(), jsonstore.Options{SegmentBytes: 4 << 10})
	},
}

func openJSON(d disk.Disk, o jsonstore.Options) opener {
	return func(t *testing.T) store.Store {
		s, err := jsonstore.Open(d, o)
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		return s
	}
}

// TestEngines asks each engine what a correct one does.
func TestEngines(t *testing.T) {
	tier.CI(t)
	for name, open := range engines {
		t.Run(name, func(t *testing.T) {
			for _, q := range questions {
				t.Run(q.name, func(t *testing.T) {
					t.Parallel()
					q.run(&subject{T: t, opener: open(t), again: open})
				})
			}
		})
	}
}

var questions = []struct {
	name string
	run  func(*subject)
}{
	{"IsANewStoreEmpty", isANewStoreEmpty},
	{"DoesItReturnWhatWasApplied", doesItReturnWhatWasApplied},
	{"AreOddBytesKept", areOddBytesKept},
	{"DoesTheLastRecordOfAKeyWin", doesTheLastRecordOfAKeyWin},
	{"AreDeletionsRecords", areDeletionsRecords},
	{"IsTheCallersMemoryLeftAlone", isTheCallersMemoryLeftAlone},
	{"AreHeadsInOrder", areHeadsInOrder},
	{"IsAListInOrder", isAListInOrder},
	{"DoesAListGoOnBehindForgottenKeys", doesAListGoOnBehindForgottenKeys},
	{"DoesReadFindWhatGetDoes", doesReadFindWhatGetDoes},
	{"IsASnapshotLikeACopy", isASnapshotLikeACopy},
	{"DoesASnapshotOutlastChangesDuringAList", doesASnapshotOutlastChangesDuringAList},
	{"IsASnapshotOneMoment", isASnapshotOneMoment},
	{"DoesASnapshotEnd", doesASnapshotEnd},
	{"DoesAListKnowTheMarks", doesAListKnowTheMarks},
	{"DoesItKnowThePast", doesItKnowThePast},
	{"AreSlotStatesKept", areSlotStatesKept},
	{"DoesMaxVersionNeverGoBack", doesMaxVersionNeverGoBack},
	{"AreMarksKept", areMarksKept},
	{"AreLocksKept", areLocksKept},
	{"AreExpiredKeysKnown", areExpiredKeysKnown},
	{"DoesDropForget", doesDropForget},
	{"IsADropOneWithItsBatch", isADropOneWithItsBatch},
	{"DoesForgetHideTombstones", doesForgetHideTombstones},
	{"DoesAForgottenTombstoneStayAnEnd", doesAForgottenTombstoneStayAnEnd},
	{"AreStatsRight", areStatsRight},
	{"DoHeadsTellWhatGetDoes", doHeadsTellWhatGetDoes},
	{"IsEverythingRefusedAfterClose", isEverythingRefusedAfterClose},
	{"DoesCheckHeedItsContext", doesCheckHeedItsContext},
	{"IsItLikeAMap", isItLikeAMap},
	{"IsItSafeConcurrently", isItSafeConcurrently},
}

// A subject is a store under test, with an operator's verbs. Each fails the test when it doesn't
// work.
type subject struct {
	*testing.T
	opener opener
	again  func(t *testing.T) opener // for another store
	store  store.Store
}

// open opens the store for the first time.
func (s *subject) open() {
	s.Helper()
	s.store = s.opener(s.T)
	s.Cleanup(func() {
		if err := s.store.Close(); err != nil {
			s.Errorf("Close: %v", err)
		}
	})
}

// reopen closes and opens it.
func (s *subject) reopen() {
	s.Helper()
	if err := s.store.Close(); err != nil {
		s.Fatalf("Close: %v", err)
	}
	s.store = s.opener(s.T)
}

func (s *subject) apply(records ...record.Record) {
	s.Helper()
	if err := s.store.Apply(store.Batch{Records: records}); err != nil {
		s.Fatalf("Apply(%d records): %v", len(records), err)
	}
}

func (s *subject) applySlots(states ...store.SlotState) {
	s.Helper()
	if err := s.store.Apply(store.Batch{Slots: states}); err != nil {
		s.Fatalf("Apply(%d slot states): %v", len(states), err)
	}
}

// wants checks that Get and Head say that key holds r.
func (s *subject) wants(r record.Record) {
	s.Helper()
	got, ok, err := s.store.Get(r.Key)
	if err != nil || !ok || !same(got, r) {
		s.Fatalf("Get(%q) = %v, %v, %v, want %v", r.Key, got, ok, err, r)
	}
	h, ok := s.store.Head(r.Key)
	if !ok || !isHeadOf(h, r) {
		s.Fatalf("Head(%q) = %v, %v, want %v", r.Key, h, ok, headOf(r))
	}
	if short, ok := s.store.GetWithoutValue(r.Key); ok {
		size := int(short.Omitted)
		short.Value, short.Omitted = r.Value, 0
		if size != len(r.Value) || !same(short, r) {
			s.Fatalf("GetWithoutValue(%q) = %v of %d bytes, want %v", r.Key, short, size, r)
		}
	}
}

// wantsNone checks that the store has never heard of key.
func (s *subject) wantsNone(key string) {
	s.Helper()
	if got, ok, err := s.store.Get(key); ok || err != nil {
		s.Fatalf("Get(%q) = %v, %v, %v, want none", key, got, ok, err)
	}
	if h, ok := s.store.Head(key); ok {
		s.Fatalf("Head(%q) = %v, want none", key, h)
	}
}

// isHeadOf reports whether h is right for r. The hash of the value may be unknown.
func isHeadOf(h store.Head, r record.Record) bool {
	want := headOf(r)
	if h.ValueHash != 0 {
		want.ValueHash = record.ValueHash(r.Value)
	}
	return h == want
}

// headOf is what Head should say of r, apart from the hash.
func headOf(r record.Record) store.Head {
	above := r.Ballot.After(r.Version)
	return store.Head{Version: r.Version, Deleted: r.Deleted, Derived: r.Derived, Held: r.Holder() != "",
		Marked:   above || !r.Origin.IsZero() || r.Lock != nil,
		Promised: !above && !r.Ballot.IsZero(), Large: len(r.Value) > record.LargeValue}
}

// same compares records as they are kept: a tombstone has a version and no more of a value, and no
// value is like an empty one.
func same(got, want record.Record) bool {
	if want.Deleted {
		want.Type, want.Value, want.Flags, want.Expires, want.Created = "", nil, 0, 0, 0
	}
	return got.Key == want.Key && got.Version == want.Version && got.Deleted == want.Deleted &&
		got.Type == want.Type && got.Flags == want.Flags && got.Expires == want.Expires && got.Created == want.Created &&
		got.Derived == want.Derived && got.Origin == want.Origin && got.Ballot == want.Ballot &&
		string(got.Value) == string(want.Value) && reflect.DeepEqual(got.Lock, want.Lock)
}

func put(key, value string, version uint64) record.Record {
	return record.Record{Key: key, Version: record.Version{HLC: version, Writer: 7},
		Value: []byte(value)}
}

func tombstone(key string, version uint64) record.Record {
	return record.Record{Key: key, Version: record.Version{HLC: version, Writer: 7}, Deleted: true}
}
