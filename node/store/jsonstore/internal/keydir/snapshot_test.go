package keydir

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

func orderedIndex(t testing.TB) *Index {
	x := newIndex()
	x.BuildOrder(t.Context())
	return x
}

// keysOf runs a list, and returns its keys. It calls meanwhile, if given, for each of them.
func keysOf(t *testing.T, l *snapshotList, meanwhile func()) (keys []string) {
	t.Helper()
	if err := l.run(func(k store.Listed) bool {
		keys = append(keys, k.Key)
		if meanwhile != nil {
			meanwhile()
		}
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return keys
}

// keysInSlot returns keys of one slot, in order.
func keysInSlot(slot, n int) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Sprintf("dir/%08d", i); hashring.SlotOf(key) == slot {
			keys = append(keys, key)
		}
	}
	return keys
}

var openBallot = record.Version{HLC: 2}

func TestTheSnapshotThatKeepsMostEnds(t *testing.T) {
	x := orderedIndex(t)
	for i := range 1000 {
		put(x, 1, record.Record{Key: fmt.Sprint("large/", i)})
	}
	used, _ := x.Memory.Usage()
	x.Memory.Resize(used + 50<<10)
	large, small := x.Snapshot("large/"), x.Snapshot("small/")
	put(x, 1, record.Record{Key: "small/a"})
	for range 1000 {
		put(x, 1, record.Record{Key: "large/0"})
	}
	if err := large.Err(); err != nil {
		t.Fatalf("one busy key has ended the snapshot: %v", err)
	}
	for i := range 1000 {
		put(x, 1, record.Record{Key: fmt.Sprint("large/", i)})
	}
	if !errors.Is(large.Err(), errEndedForMemory) || small.Err() != nil {
		t.Errorf("the large snapshot has %v and the small one %v, want only the large one ended", large.Err(), small.Err())
	}
	large.Close()
	small.Close()
	if x.snapshots.bytes != 0 || len(x.snapshots.open) != 0 {
		t.Errorf("%d snapshots and %d bytes are left", len(x.snapshots.open), x.snapshots.bytes)
	}
}

// TestMemoryOfKeptEntriesAndMarks holds the figures of the store's README.
func TestMemoryOfKeptEntriesAndMarks(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	const keys = 100_000
	keyOf := func(i int) string { return fmt.Sprintf("%0100d", i*7919%keys) }
	x := orderedIndex(t)
	growth := func(r record.Record) (heap, counted int64) {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		usedBefore, _ := x.Memory.Usage()
		for i := range keys {
			r.Key = keyOf(i)
			put(x, 1, r)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		used, _ := x.Memory.Usage()
		return (int64(after.HeapAlloc) - int64(before.HeapAlloc)) / keys, (used - usedBefore) / keys
	}
	growth(record.Record{})
	if heap, _ := growth(record.Record{Lock: new(record.Lock)}); heap > 2 {
		t.Errorf("the mark of a transaction takes %d bytes", heap)
	}
	heap, counted := growth(record.Record{Lock: new(record.Lock), Origin: record.Version{HLC: 1}})
	t.Logf("an origin takes %d bytes", heap)
	if heap > counted {
		t.Errorf("that is more than the %d that are counted", counted)
	}
	s := x.Snapshot("")
	heap, _ = growth(record.Record{Origin: record.Version{HLC: 1}})
	t.Logf("a kept entry takes %d bytes", heap)
	if counted := s.bytes / keys; heap > counted || counted*1_000_000 > x.snapshotMemoryLimit() {
		t.Errorf("%d are counted. That should be no less, and a million should fit into %d", counted, x.snapshotMemoryLimit())
	}
}

func TestAWriteOutsideOfSnapshotsKeepsNothing(t *testing.T) {
	x := orderedIndex(t)
	for i := range 1024 {
		x.Snapshot(fmt.Sprint("dir/", i, "/"))
	}
	l := jsonl.RecordLine(record.Record{Key: "dir/500", Version: record.Version{HLC: 1}})
	l.OK = true
	allocs := testing.AllocsPerRun(100, func() { x.Put(&l, Location{1, 100, 100}, 1) })
	if allocs > 0 || x.snapshots.bytes > 0 {
		t.Errorf("a write takes %v allocations, and the snapshots keep %d bytes", allocs, x.snapshots.bytes)
	}
}

func TestUnsettledPassesOnlyUnsettledKeys(t *testing.T) {
	x := orderedIndex(t)
	var want []string
	for i := range 3000 {
		r := record.Record{Key: fmt.Sprintf("dir/%04d", i), Ballot: openBallot}
		put(x, 1, r)
		if i%10 == 0 {
			want = append(want, r.Key)
			continue
		}
		r.Ballot, r.Lock = record.Version{}, new(record.Lock)
		put(x, 1, r)
	}
	l := &snapshotList{Snapshot: x.Snapshot("dir/"), walk: walk{prefix: "dir/"}, onlyUnsettled: true}
	settled := 0
	got := keysOf(t, l, func() { // from both ends, so behind the list and before it
		put(x, 1, record.Record{Key: want[settled/4]})
		put(x, 1, record.Record{Key: want[len(want)-1-settled/4]})
		put(x, 1, record.Record{Key: want[len(want)-1-settled/4] + "new", Ballot: openBallot})
		settled++
	})
	if !slices.Equal(got, want) || l.passed > 2*len(want) {
		t.Errorf("Unsettled has passed %d keys, and gave %q, want %q", l.passed, got, want)
	}
}

func TestAListOfOneSlotDoesNotWalkTheFolder(t *testing.T) {
	x := orderedIndex(t)
	const folder = 60_000
	for i := range folder {
		if key := fmt.Sprintf("dir/%08d/", i); hashring.SlotOf(key) != 0 {
			put(x, 1, record.Record{Key: key})
		}
	}
	want := keysInSlot(0, 3*ListStep)
	for _, key := range want {
		put(x, 1, record.Record{Key: key})
	}
	var slots asof.Slots
	slots.Add(0)
	l := &snapshotList{Snapshot: x.Snapshot("dir/"), walk: walk{prefix: "dir/", slots: &slots}}
	listed := 0
	got := keysOf(t, l, func() {
		if listed++; listed == len(want)/2 {
			x.Put(&jsonl.Line{Kind: jsonl.KindDropped, Slot: 0}, Location{2, 100, 50}, 2)
			x.Prune()
		}
	})
	if !slices.Equal(got, want) || l.passed > folder/3 {
		t.Errorf("the list has passed %d keys, and gave %q, want %q", l.passed, got, want)
	}
}

func TestPruneMovesKeysBelowASnapshot(t *testing.T) {
	x, keys := orderedIndex(t), keysInSlot(0, 10)
	origin := record.Version{HLC: 1, Writer: 5}
	for _, key := range keys[:8] {
		put(x, 1, record.Record{Key: key, Ballot: openBallot})
	}
	put(x, 2, record.Record{Key: keys[8], Ballot: openBallot})
	put(x, 2, record.Record{Key: keys[9], Origin: origin})
	before := x.Snapshot("")
	x.Put(&jsonl.Line{Kind: jsonl.KindDropped, Slot: 0}, Location{2, 100, 50}, 2)
	x.Prune()
	if got := len(x.table(0).keys); got != 2*len(keys[0]) {
		t.Errorf("the slot has %d bytes of keys, want those of two", got)
	}
	for s, want := range map[*Snapshot][]string{before: keys[:9], x.Snapshot(""): keys[8:9]} {
		if got := keysOf(t, &snapshotList{Snapshot: s, onlyUnsettled: true}, nil); !slices.Equal(got, want) {
			t.Errorf("Unsettled gave %q, want %q", got, want)
		}
		if k, err := s.Find(keys[9]); err != nil || !k.IsSettled || k.Origin != origin {
			t.Errorf("Find = %+v, %v, want the origin %v", k, err, origin)
		}
	}
}

// BenchmarkSnapshot opens and closes one beside 1,024 others, with a write outside of them all.
func BenchmarkSnapshot(b *testing.B) {
	x := orderedIndex(b)
	write := func() { put(x, 1, record.Record{Key: "dir/500"}) }
	run := func(name string, do func()) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			began := cpuTime(b)
			for b.Loop() {
				do()
			}
			b.ReportMetric(float64(cpuTime(b)-began)/float64(b.N), "cpu-ns/op")
		})
	}
	run("write alone", write)
	for i := range 1024 {
		x.Snapshot(fmt.Sprint("dir/", i, "/"))
	}
	run("write", write)
	run("open, write and close", func() {
		s := x.Snapshot("dir/700/")
		write()
		s.Close()
	})
}
