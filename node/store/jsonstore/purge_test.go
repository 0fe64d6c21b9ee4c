package jsonstore

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// A movingStore notes drops and backfills in the states of its slots, as a replica does.
type movingStore struct {
	*busyStore
	counts map[int]store.Counts
}

func newMovingStore(t *testing.T, change func(*Options, *faulty.Disk)) *movingStore {
	return &movingStore{newBusyStore(t, change), map[int]store.Counts{}}
}

// stateWith returns the state of a slot with the members that the store reads.
func stateWith(slot int, c store.Counts) store.SlotState {
	const layout = time.RFC3339Nano
	return store.SlotState{Slot: slot,
		State: fmt.Appendf(nil, `{"dropped":%q,"copied":{"made":%q},"earlier_term":{"made":%q}}`,
			c.Dropped.Format(layout), c.Copied.Format(layout), c.CopiedEarlier.Format(layout))}
}

// dropBatch drops a slot, and stores the state that stateAt returns for the time of the drop.
func dropBatch(slot int, stateAt func(time.Time) store.SlotState) store.Batch {
	states := make([]store.SlotState, 1)
	return store.Batch{Drop: []int{slot}, Slots: states, Date: func(at time.Time) { states[0] = stateAt(at) }}
}

func (m *movingStore) state(key string, c store.Counts) store.SlotState {
	m.counts[hashring.SlotOf(key)] = c
	return stateWith(hashring.SlotOf(key), c)
}

func (m *movingStore) drop(key string) {
	m.apply(dropBatch(hashring.SlotOf(key), func(at time.Time) store.SlotState {
		return m.state(key, store.Counts{Dropped: at})
	}))
}

// purgeAll purges as if history had no room, and returns the bytes that this frees.
func (m *movingStore) purgeAll() int64 {
	before, limit := m.Stats().PastBytes, m.options.HistoryBytes
	m.options.HistoryBytes = 0
	if err := m.purge(m.t.Context()); err != nil {
		m.t.Fatal(err)
	}
	m.options.HistoryBytes = limit
	return before - m.Stats().PastBytes
}

func (m *movingStore) logSince(from time.Time) []asof.Line { return m.logOf(m.Store, from) }

func (m *movingStore) logOf(s *Store, from time.Time) []asof.Line {
	q := asof.Query{From: record.At(from), To: asof.Never, Values: true, Most: 1 << 20}
	lines, next, err := s.Past(m.t.Context(), q, func(slot int) store.Counts { return m.counts[slot] })
	if err != nil || next != nil {
		m.t.Fatalf("Past ends at %v, %v", next, err)
	}
	return lines
}

func TestRecordsOfADroppedSlotStayOutOfHistory(t *testing.T) {
	m := newMovingStore(t, unlimitedHistory)
	m.write("moves", 40<<10, time.Second)
	kept := []record.Record{m.write("stays", 10, time.Second), m.write("stays", 10, time.Second)}
	m.drop("moves")
	kept = append(kept, m.write("moves", 70<<10, time.Second), m.write("moves", 10, time.Second)) // it has come back
	checkHistory(t, m.Store, kept, "after a drop")
	if n := m.countInHistory(`"key":"moves"`); n != 1 {
		t.Errorf("history has %d lines of the key, want only that from after its return", n)
	}
}

func TestVoidLinesLeaveBeforeAnyHistory(t *testing.T) {
	m := newMovingStore(t, nil)
	var kept []record.Record
	for m.Stats().PastBytes < busyHistory*13/16 {
		m.write("moves", 3000, time.Second)
		kept = append(kept, m.write("stays", 1000, time.Second))
	}
	m.drop("moves")
	for range len(kept) * 3 / 2 {
		kept = append(kept, m.write("stays", 1000, time.Second))
	}
	checkHistory(t, m.Store, kept, "after a drop and more writes")
}

func TestABackfillIsPurgedOnceNoStateCanNameIt(t *testing.T) {
	m := newMovingStore(t, unlimitedHistory)
	since := m.clock.Add(-time.Hour)
	backfill := func(value string) time.Time {
		line := store.OldLine{Key: "k", Version: record.At(since), Value: []byte(value)}
		made, err := m.KeepPast(t.Context(), since, sequence([]store.OldLine{line}, nil))
		if err != nil {
			t.Fatal(err)
		}
		return made
	}
	name := func(c store.Counts) { m.apply(store.Batch{Slots: []store.SlotState{m.state("k", c)}}) }
	expect := func(values ...string) {
		t.Helper()
		m.purgeAll()
		for _, value := range values {
			if m.countInHistory(value) != 1 {
				t.Fatalf("the backfill %q is gone", value)
			}
		}
		if files := pastFiles(m.files); len(files) != len(values) || m.Stats().PastSince.After(since) {
			t.Fatalf("history is %q since %v, want %q", files, m.Stats().PastSince, values)
		}
	}
	name(store.Counts{})
	backfill("abandoned")
	expect("abandoned")
	first := backfill("first")
	expect("first")
	name(store.Counts{CopiedEarlier: first, Copied: backfill("second")})
	backfill("interrupted")
	expect("first", "second", "interrupted")
	m.restart(nil)
	expect("first", "second")
	name(store.Counts{CopiedEarlier: first, Copied: backfill("third")})
	expect("first", "third")
	m.drop("k")
	expect()
}

// The compaction writes an extract. The purge deletes one file, and rewrites another.
func TestACrashOrAFailureDuringAnExtractOrAPurgeLosesNoHistory(t *testing.T) {
	tier.CI(t)
	m := newMovingStore(t, func(o *Options, _ *faulty.Disk) { o.SegmentBytes = 12 << 10 })
	began := m.clock.Time
	for i := range 12 {
		m.write("moves", 3000, time.Second)
		if i >= 6 {
			m.write("stays", 100, time.Second)
		}
	}
	m.writePromised(3, 2000)
	m.drop("moves")
	want, rng, steps := m.logSince(began), rand.New(rand.NewPCG(1, 2)), 0
	work := func(s *Store) { // a failed sync ends all writing
		_ = s.Compact(t.Context())
		s.options.HistoryBytes = 0
		_ = s.purge(t.Context())
	}
	check := func(d *faulty.Disk, why string) {
		s := mustOpen(t, d, m.options)
		for range 2 {
			if got := m.logOf(s, began); !reflect.DeepEqual(got, want) || s.Stats().PastSince.After(began) {
				t.Fatalf("after %s, history has %d of %d lines since %v", why, len(got), len(want), s.Stats().PastSince)
			}
			work(s)
		}
		left := busyStore{files: d}
		if n := left.countInHistory(`"key":"moves"`); n > 0 || bytesOfPast(d) != s.Stats().PastBytes {
			t.Fatalf("after %s, %d void lines stay, and %d bytes count as %d", why, n, bytesOfPast(d), s.Stats().PastBytes)
		}
	}
	d := m.files.Clone()
	s := mustOpen(t, d, m.options)
	d.Before(func(op faulty.Op) error {
		if op.Changes() {
			steps++
			why := fmt.Sprintf("before %s %s", op.Kind, op.Name)
			check(d.Clone(), "a kill "+why)
			for _, keep := range []faulty.Keep{faulty.KeepNone, faulty.KeepHalf, faulty.KeepTorn} {
				check(d.PowerCut(keep, rng), "a power cut "+why)
			}
		}
		return nil
	})
	work(s)
	d.Before(nil)
	if steps < 30 || m.countInHistory(`"key":"moves"`) < 6 {
		t.Errorf("%d steps show nothing", steps)
	}

	m.compactNow()
	for failing := 1; failing <= steps; failing++ {
		d := m.files.Clone()
		s, err := Open(d, m.options)
		if err != nil {
			t.Fatal(err)
		}
		steps, s.options.HistoryBytes = 0, 0
		d.Before(func(op faulty.Op) error {
			if op.Changes() {
				steps++
			}
			if op.Changes() && steps >= failing {
				return syscall.ENOSPC
			}
			return nil
		})
		_ = s.purge(t.Context()) // what it leaves counts
		check(d.Clone(), fmt.Sprint("a full disk from step ", failing))
		if steps == failing { // the purge has given up, so it may have further steps
			steps++
		}
	}
}
