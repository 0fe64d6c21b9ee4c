package store_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
)

// A copied snapshot is one beside a copy of all records of its moment.
type copied struct {
	store.Snapshot
	prefix  string
	records map[string]record.Record
	early   []store.Listed // what it listed when it was new
}

func (s *subject) snapshot(prefix string, records map[string]record.Record) *copied {
	s.Helper()
	n, err := s.store.Snapshot(prefix)
	if err != nil {
		s.Fatalf("Snapshot(%q): %v", prefix, err)
	}
	s.Cleanup(n.Close)
	c := &copied{Snapshot: n, prefix: prefix, records: maps.Clone(records)}
	c.early = s.wantsListed(c, prefix, "", nil)
	return c
}

func isSettled(r record.Record) bool { return !r.Ballot.After(r.Version) && r.Pending().IsZero() }

// hasMarksOf reports whether k says all about r that memory should know. That holds unless the store was just opened.
func hasMarksOf(k store.Listed, r record.Record) bool {
	if !isSettled(r) {
		return !k.IsSettled
	}
	lock := store.OtherLock
	if r.Lock == nil {
		lock = store.NoLock
	} else if *r.Lock == (record.Lock{}) {
		lock = store.EmptyLock
	}
	return k.IsSettled && k.Origin == r.Origin && k.Lock == lock
}

// wantsListed checks a list of a snapshot against its copy, and returns it.
func (s *subject) wantsListed(c *copied, prefix, after string, slots *asof.Slots) (listed []store.Listed) {
	s.Helper()
	var got, want []string
	err := c.List(prefix, after, slots, func(k store.Listed) bool {
		r := c.records[k.Key]
		if !isHeadOf(k.Head, r) || k.Slot != hashring.SlotOf(k.Key) {
			s.Fatalf("the snapshot lists %+v, want %+v", k, r)
		}
		if !hasMarksOf(k, r) {
			s.Fatalf("the snapshot lists %+v for %+v", k, r)
		}
		got, listed = append(got, k.Key), append(listed, k)
		return true
	})
	for _, key := range slices.Sorted(maps.Keys(c.records)) {
		if strings.HasPrefix(key, prefix) && key > after && (slots == nil || slots.Has(hashring.SlotOf(key))) {
			want = append(want, key)
		}
	}
	if err != nil || !slices.Equal(got, want) {
		s.Fatalf("the snapshot's List(%q, %q) = %q, %v, want %q", prefix, after, got, err, want)
	}
	return listed
}

func (s *subject) wantsRead(c *copied, keys []store.Listed) {
	s.Helper()
	read := map[int]bool{}
	c.Read(keys, func(i int, r record.Record, err error) bool {
		if want := c.records[keys[i].Key]; err != nil || !same(r, want) {
			s.Fatalf("the snapshot reads %+v, %v, want %+v", r, err, want)
		}
		read[i] = true
		return true
	})
	if len(read) != len(keys) {
		s.Fatalf("the snapshot has read %d of %d records", len(read), len(keys))
	}
}

// wantsCopy checks all that a snapshot tells against its copy.
func (s *subject) wantsCopy(c *copied) {
	s.Helper()
	listed := s.wantsListed(c, c.prefix, "", nil)
	s.wantsRead(c, listed)
	s.wantsRead(c, c.early)

	var digests [hashring.Slots]uint64
	for key, r := range c.records {
		digests[hashring.SlotOf(key)] += store.Fingerprint(key, r.Version, r.Deleted)
	}
	for slot, want := range digests {
		if got := c.Digest(slot); got != want {
			s.Fatalf("the snapshot's Digest(%d) = %x, want %x", slot, got, want)
		}
	}

	var unsettled []store.Listed
	times := map[string]int{}
	if err := c.Unsettled(func(k store.Listed) bool {
		unsettled = append(unsettled, k)
		times[k.Key]++
		return true
	}); err != nil {
		s.Fatalf("Unsettled: %v", err)
	}
	s.wantsRead(c, unsettled)
	for _, k := range listed {
		if n := times[k.Key]; n > 1 || (n == 0) != k.IsSettled {
			s.Fatalf("Unsettled gave %+v %d times", c.records[k.Key], n)
		}
		delete(times, k.Key)
	}
	if len(times) > 0 {
		s.Fatalf("Unsettled gave %v, which the snapshot of %q doesn't have", times, c.prefix)
	}
}

func (s *subject) compact() {
	s.Helper()
	if err := s.store.Compact(context.Background()); err != nil {
		s.Fatalf("Compact: %v", err)
	}
}

// isASnapshotLikeACopy does random things to the store, while snapshots of nested prefixes come and go.
func isASnapshotLikeACopy(s *subject) {
	rng := rand.New(rand.NewPCG(tier.Seed(s.T), 0))
	anyKey := func() string { return fmt.Sprint("key-", rng.IntN(60)) }
	s.open()
	m := newModel()
	var open []*copied
	for range 120 {
		for range rng.IntN(20) {
			b := m.batch(rng)
			if r, ok := m.records[anyKey()]; ok { // a promise changes only the ballot
				r.Ballot = record.Version{HLC: m.version + 1}
				b.Records = append(b.Records, r)
			}
			if r, ok := m.records[anyKey()]; ok { // a transaction begins or ends
				b.Records = append(b.Records, r.WithPending(record.Version{HLC: rng.Uint64N(2)}))
			}
			if err := s.store.Apply(b); err != nil {
				s.Fatalf("Apply: %v", err)
			}
			m.apply(b)
		}
		for range rng.IntN(8) {
			m.forget(s, anyKey(), m.version)
		}
		if rng.IntN(3) == 0 {
			s.compact()
		}
		key := anyKey() + "x"
		open = append(open, s.snapshot(key[:rng.IntN(len(key)+1)], m.records))
		for _, c := range open {
			s.wantsCopy(c)
			var slots asof.Slots
			for range rng.IntN(30) {
				slots.Add(hashring.SlotOf(anyKey()))
			}
			s.wantsListed(c, c.prefix, anyKey(), &slots)
			if key := anyKey(); strings.HasPrefix(key, c.prefix) {
				s.wantsListed(c, key, anyKey(), nil)
			}
		}
		if i := rng.IntN(12); i < len(open) {
			open[i].Close()
			open = slices.Delete(open, i, i+1)
		}
	}
}

// doesASnapshotOutlastChangesDuringAList has enough keys for many steps, and for long runs of removed ones.
func doesASnapshotOutlastChangesDuringAList(s *subject) {
	const keys = 6000
	s.open()
	m := newModel()
	write := func(from, to, step int, make func(key string) record.Record) {
		var b store.Batch
		for i := from; i < to; i += step {
			m.version++
			b.Records = append(b.Records, make(fmt.Sprintf("dir/%05d", i)))
		}
		s.apply(b.Records...)
		m.apply(b)
	}
	value := func(key string) record.Record { return put(key, fmt.Sprint(m.version), m.version) }
	promise := func(key string) record.Record { return record.Record{Key: key, Ballot: at(m.version)} }
	write(0, 2*keys, 2, value)
	write(0, 2*keys, 6, promise)
	c := s.snapshot("dir/", m.records)

	var got []string
	err := c.List("dir/", "", nil, func(k store.Listed) bool {
		if got = append(got, k.Key); len(got) != keys/10 {
			return true
		}
		write(0, keys, 3, value)
		write(keys, 2*keys, 2, func(key string) record.Record { return tombstone(key, m.version) })
		for slot := range hashring.Slots {
			if err := s.store.Forget(slot, at(m.version+1)); err != nil {
				s.Fatalf("Forget: %v", err)
			}
		}
		s.compact()
		return true
	})
	if want := slices.Sorted(maps.Keys(c.records)); err != nil || !slices.Equal(got, want) {
		s.Fatalf("List gave %d keys, %v, want the %d of the snapshot", len(got), err, len(want))
	}
	s.wantsCopy(c)
	var slots asof.Slots
	for slot := range hashring.Slots / 2 {
		slots.Add(slot)
		if slot < 3 || slot == hashring.Slots/2-1 {
			s.wantsListed(c, "dir/", "", &slots)
			s.wantsListed(c, "dir/0", "dir/00777", &slots)
		}
	}
}

// isASnapshotOneMoment takes snapshots while a writer counts up its keys in order, and the store is compacted.
func isASnapshotOneMoment(s *subject) {
	const rounds, keys = 150, 9
	s.open()
	ctx, stop := context.WithCancel(context.Background())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	all.Go(func() {
		defer stop()
		s.writeRounds(0, rounds, keys)
	})
	all.Go(func() {
		for s.store.Compact(ctx) == nil {
		}
	})
	for ctx.Err() == nil {
		n, err := s.store.Snapshot("0-")
		if err != nil {
			s.Fatalf("Snapshot: %v", err)
		}
		var listed []store.Listed
		var counts []uint64
		digests := map[int]uint64{}
		err = n.List("0-", "", nil, func(k store.Listed) bool {
			listed, counts = append(listed, k), append(counts, k.Version.HLC)
			digests[k.Slot] += store.Fingerprint(k.Key, k.Version, false)
			return true
		})
		slices.Reverse(counts)
		if err != nil || !slices.IsSorted(counts) || (len(counts) > 0 && counts[len(counts)-1] > counts[0]+1) {
			s.Fatalf("the snapshot has the versions %v from the last key to the first, %v: they never existed", counts, err)
		}
		for slot, want := range digests {
			if got := n.Digest(slot); got != want {
				s.Fatalf("Digest(%d) = %x, want %x", slot, got, want)
			}
		}
		n.Read(listed, func(i int, r record.Record, err error) bool {
			if err != nil || string(r.Value) != fmt.Sprint(listed[i].Version.HLC) {
				s.Fatalf("the snapshot reads %+v, %v for %+v", r, err, listed[i])
			}
			return true
		})
		n.Close()
	}
}

func doesASnapshotEnd(s *subject) {
	s.open()
	r := put("dir/a", "v", 1)
	s.apply(r)
	records := map[string]record.Record{r.Key: r}
	wantsEnded := func(c *copied) {
		s.Helper()
		all := func(store.Listed) bool { return true }
		var readErr error
		c.Read(c.early, func(_ int, _ record.Record, err error) bool {
			readErr = err
			return true
		})
		for _, err := range []error{c.List("dir/", "", nil, all), c.Unsettled(all), readErr} {
			if !errors.Is(err, store.ErrSnapshotEnded) {
				s.Errorf("got %v, want ErrSnapshotEnded", err)
			}
		}
	}
	closed, other := s.snapshot("dir/", records), s.snapshot("dir/", records)
	closed.Close()
	closed.Close()
	wantsEnded(closed)
	s.apply(put(r.Key, "later", 2))
	s.wantsCopy(other)
	if err := other.List("d", "", nil, func(store.Listed) bool { return true }); err == nil {
		s.Error("a snapshot lists more than its prefix")
	}

	if err := s.store.Close(); err != nil {
		s.Fatalf("Close: %v", err)
	}
	wantsEnded(other)
	if _, err := s.store.Snapshot(""); !errors.Is(err, store.ErrClosed) {
		s.Errorf("Snapshot after Close: %v, want ErrClosed", err)
	}
}

// doesAListKnowTheMarks has a record of each kind. Compact waits until a store that was just opened knows them.
func doesAListKnowTheMarks(s *subject) {
	s.open()
	records := map[string]record.Record{}
	locks := []*record.Lock{nil, {}, {Index: 1}, {Session: "s", Index: 2}, {Pending: at(9)}}
	for i := range len(locks) * 2 * 3 * 2 {
		r := put(fmt.Sprint("key", i), strings.Repeat("v", i%7*1000), 5)
		r.Lock, r.Deleted = locks[i%5], i/30 == 1
		r.Origin = []record.Version{{}, at(2)}[i/5%2]
		r.Ballot = []record.Version{{}, at(3), at(8)}[i/10%3]
		s.apply(r)
		records[r.Key] = r
	}
	for range 3 {
		s.compact()
		s.wantsCopy(s.snapshot("", records))
		if err := s.store.List("", "", func(k store.Listed) bool {
			if !hasMarksOf(k, records[k.Key]) {
				s.Errorf("List gave %+v for %+v", k, records[k.Key].Head())
			}
			return true
		}); err != nil {
			s.Fatalf("List: %v", err)
		}
		s.reopen()
	}
}
