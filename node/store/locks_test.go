package store_test

import (
	"context"
	"reflect"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

func areLocksKept(s *subject) {
	s.open()
	held, released := put("held", "v", 1), put("released", "", 2)
	held.Lock = &record.Lock{Session: "adf4238a-882b-9ddc-4a9d-5b6758e4159e", Index: 1<<64 - 1,
		Delete: true, Delay: 15 * time.Second}
	released.Lock = &record.Lock{Index: 2}
	delayed, ended := tombstone("delayed", 3), tombstone("ended", 4)
	delayed.Lock, ended.Lock = &record.Lock{Until: 1_798_000_000_123}, &record.Lock{}
	cleared := put("cleared", "v", 6)
	before := put(cleared.Key, "v", 5)
	before.Lock = held.Lock
	id := record.Version{HLC: 1<<63 + 9, Writer: 1<<64 - 1}
	pending, created := put("pending", "v", 7).WithPending(id), tombstone("created", 8).WithPending(id)
	decision := put(record.DecisionKey(id), "[]\n\xff", 9).WithPending(record.Version{})
	all := []record.Record{held, released, delayed, ended, cleared, pending, created, decision}
	s.apply(before)
	s.apply(all...)
	for range 3 {
		for _, r := range all {
			s.wants(r)
		}
		s.wantsDigests()
		s.wantsInThePast(append(all, before))
		if err := s.store.Compact(context.Background()); err != nil {
			s.Fatalf("Compact: %v", err)
		}
		s.reopen()
	}
	for _, r := range []record.Record{delayed, ended} {
		if err := s.store.Forget(hashring.SlotOf(r.Key), r.Version); err != nil {
			s.Fatalf("Forget: %v", err)
		}
		s.wantsNone(r.Key)
	}
}

// wantsInThePast checks that a query without values finds the lock of each record.
func (s *subject) wantsInThePast(records []record.Record) {
	s.Helper()
	for _, r := range records {
		q := asof.Query{Key: r.Key, From: r.Version, To: r.Version, Most: 1}
		lines, _, err := s.store.Past(s.Context(), q, never)
		if err != nil || len(lines) != 1 || !reflect.DeepEqual(lines[0].Lock, r.Lock) {
			s.Fatalf("Past(%+v) = %+v, %v, want the lock %+v", q, lines, err, r.Lock)
		}
	}
}
