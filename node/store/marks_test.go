package store_test

import (
	"context"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

func areMarksKept(s *subject) {
	s.open()
	origin, ballot := record.Version{HLC: 1, Writer: 2}, record.Version{HLC: 1 << 50,
		Writer: 1<<64 - 1}
	plain := put("plain", "v", 1)
	derived := put("derived", "v", 2)
	derived.Derived = true
	again := put("stored again", "", 3)
	again.Derived, again.Origin, again.Ballot = true, origin, ballot
	again.Type, again.Flags, again.Expires = "text/plain", 1<<64-1, 1_798_000_000
	gone := tombstone("gone", 4)
	gone.Origin, gone.Ballot = origin, ballot
	promised := record.Record{Key: "promised \xff", Ballot: ballot}
	cleared := put("cleared", "v", 6)
	before := cleared
	before.Ballot = ballot
	flagged, expiring := put("flagged", "", 7), put("expiring", "v", 8)
	flagged.Flags, expiring.Expires = 42, 1_798_000_001
	all := []record.Record{plain, derived, again, gone, promised, cleared, flagged, expiring}
	s.apply(before)
	s.apply(all...)
	check := func() {
		s.Helper()
		for _, r := range all {
			s.wants(r)
		}
	}
	check()
	for range 3 {
		s.reopen()
		check()
		if err := s.store.Compact(context.Background()); err != nil {
			s.Fatalf("Compact: %v", err)
		}
		check()
	}
	promised.Version, promised.Value = record.Version{HLC: 7}, []byte("written")
	s.apply(promised)
	s.wants(promised)
}

func doHeadsTellWhatGetDoes(s *subject) {
	s.open()
	const slot = 6
	keys := keysOf(slot, 30)
	for i, key := range keys {
		r := put(key, "v", uint64(i+1))
		r.Deleted, r.Derived = i%3 == 0, i%4 == 0
		s.apply(r)
	}
	s.apply(record.Record{Key: keys[11], Ballot: record.Version{HLC: 5}})
	check := func() {
		s.Helper()
		for after, want := range map[string]int{"": 30, keys[3]: 26, keys[29]: 0} {
			n := 0
			if err := s.store.Heads(slot, after, func(key string, h store.Head) bool {
				r, ok, err := s.store.Get(key)
				if err != nil || !ok || !isHeadOf(h, r) {
					s.Fatalf("Heads gave %q %+v after %q, want %+v, %v, %v", key, h, after, r, ok,
						err)
				}
				n++
				return true
			}); err != nil || n != want {
				s.Fatalf("Heads gave %d after %q, %v, want %d", n, after, err, want)
			}
		}
		s.wantsDigests()
	}
	check()
	n := 0
	if err := s.store.Heads(slot, "", func(string,
		store.Head) bool {
		n++
		return n < 4
	}); err != nil || n != 4 {
		s.Errorf("Heads went on to %d, %v, want 4", n, err)
	}
	s.reopen()
	check()
}

// wantsDigests checks each slot against its Heads. The digest is their sum, and the slot is plain
// if all of them are.
func (s *subject) wantsDigests() {
	s.Helper()
	for slot := range hashring.Slots {
		var want uint64
		plain := true
		if err := s.store.Heads(slot, "", func(key string, h store.Head) bool {
			want += store.Fingerprint(key, h.Version, h.Deleted)
			plain = plain && h.Plain()
			return true
		}); err != nil {
			s.Fatalf("Heads(%d): %v", slot, err)
		}
		if got := s.store.Digest(slot); got != want {
			s.Fatalf("Digest(%d) = %x, want %x", slot, got, want)
		}
		if got := s.store.Plain(slot); got != plain {
			s.Fatalf("Plain(%d) = %v, want %v", slot, got, plain)
		}
	}
}
