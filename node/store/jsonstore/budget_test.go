package jsonstore

import (
	"cmp"
	"fmt"
	"math"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// growUntilStopped creates keys in a folder until the store wants no more, and returns them.
func (f *filling) growUntilStopped(folder string, size int) (keys []string) {
	f.t.Helper()
	for key := folder + "0"; f.StopOf(key) == nil; key = fmt.Sprint(folder, len(keys)) {
		if err := f.write(store.ForValues, key, size); err != nil {
			f.t.Fatal(err)
		}
		keys = append(keys, key)
	}
	return keys
}

func newFillingMemory(t *testing.T, bytes int64) *filling {
	f := &filling{t: t, disk: faulty.New()}
	var err error
	if f.Store, err = Open(f.disk, Options{Manual: true, SegmentBytes: 32 << 10, KeyMemory: bytes}); err != nil {
		t.Fatal(err)
	}
	return f
}

func TestFoldersStopByTheirLevel(t *testing.T) {
	for folder, want := range map[string]struct {
		stopped string
		percent float64
	}{"": {"", 87.5}, "a/": {"a/", 87.5}, "a/b/": {"a/b/", 83.3}, "a/b/c/": {"a/b/c/", 80}, "a/b/c/d/": {"a/b/c/", 80}} {
		f := newFillingMemory(t, 200<<10)
		f.growUntilStopped(folder, 1)
		used, size := f.Memory()
		stops, percent := f.Stops(), 100*float64(used)/float64(size)
		if len(stops) != 1 || stops[0] != (store.Stop{Folder: want.stopped}) || math.Abs(percent-want.percent) > 0.2 {
			t.Errorf("keys in %q stop %+v at %.1f %%, want %+v", folder, stops, percent, want)
		}
	}
}

func TestAStartBlamesNoFolder(t *testing.T) {
	f := newFillingMemory(t, 200<<10)
	f.growUntilStopped("a/b/", 1)
	usedBefore, _ := f.Memory()
	err := f.Close()
	if err == nil {
		f.Store, err = Open(f.disk, f.options)
	}
	if err != nil {
		t.Fatal(err)
	}
	if used, _ := f.Memory(); used != usedBefore || f.StopOf("a/b/new") != nil {
		t.Errorf("the keys took %d bytes and now take %d, and StopOf = %+v", usedBefore, used, f.StopOf("a/b/new"))
	}
}

func TestLargeValuesStopTheirFolderBeforeTheDiskIsFull(t *testing.T) {
	f := newFilling(t)
	f.growUntilStopped("junk/", 4<<10)
	f.tend()
	if stop := f.StopOf("junk/new"); stop == nil || !stop.Disk || f.Full() {
		t.Fatalf("StopOf = %+v, and Full = %v, want a stop for the disk, which has room", stop, f.Full())
	}
	if stop, err := f.StopOf("other/new"), f.write(store.ForValues, "other/new", 4<<10); stop != nil || err != nil {
		t.Errorf("another folder gets %+v and %v", stop, err)
	}
}

// Segments without garbage lie between the keys and their tombstones, and ordinary compaction would never take those.
func TestCollectedTombstonesGiveTheirMemoryBack(t *testing.T) {
	f := newFillingMemory(t, 100<<10)
	keys := f.growUntilStopped("junk/", 1)
	for i := range 4 {
		if err := f.write(store.ForValues, fmt.Sprint("kept/", i), 40<<10); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range keys {
		if err := f.write(store.ForMetadata, key, -1); err != nil {
			t.Fatal(err)
		}
		if err := f.Forget(hashring.SlotOf(key), record.Version{HLC: f.version}); err != nil {
			t.Fatal(err)
		}
	}
	f.tend()
	if used, size := f.Memory(); f.ShortOfMemory() || len(f.Stops()) > 0 {
		t.Errorf("the keys take %d of %d bytes, and %+v are stopped", used, size, f.Stops())
	}
}

func TestFoldersThatComeAndGoDoNotStopTheTopLevel(t *testing.T) {
	f := newFilling(t)
	for i := 0; !f.index.Disk.Short(); i++ {
		if err := f.write(store.ForValues, fmt.Sprint("honest/", i), 4<<10); err != nil {
			t.Fatal(err)
		}
	}
	_, size := f.index.Disk.Usage()
	const artifact = 16 << 10
	for i := range size / 3 / artifact {
		key := fmt.Sprintf("build-%d/artifact", i)
		if stop := f.StopOf(key); stop != nil {
			t.Fatalf("StopOf(%s) = %+v, though all earlier builds are gone", key, stop)
		}
		if err := cmp.Or(f.write(store.ForValues, key, artifact), f.write(store.ForMetadata, key, -1)); err != nil {
			t.Fatal(err)
		}
		f.tend()
	}
}

func TestAStoreBeyondItsMemoryStillTakesDecisions(t *testing.T) {
	f := newFillingMemory(t, 1)
	const staged = 1 << 20 // records before these in their batch
	if f.HasMemoryFor("new", staged, true) || !f.HasMemoryFor(record.DecisionKey(record.Version{HLC: 1}), staged, false) {
		t.Error("want room for the decision of a transaction, and none for a client's new key")
	}
}

func (f *filling) takes(key string) bool {
	stop := f.StopOf(key)
	return stop == nil || stop.Spared
}

func (f *filling) create(source store.Source, key string) {
	f.t.Helper()
	f.version++
	err := f.Apply(store.Batch{Records: []record.Record{{Key: key, Version: record.Version{HLC: f.version}}},
		Sources: map[string]store.Source{key: source}})
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *filling) percentUsed() int64 {
	used, size := f.Memory()
	return (100*used + size/2) / size
}

// However a client names its keys, it is stopped in time, and the quiet subfolder beside them still takes keys.
func TestAQuietSubfolderIsSpared(t *testing.T) {
	const vault = "prod/eu/vault/"
	for name, nameOf := range map[string]func(i int) string{
		"in the top-level folder":  func(i int) string { return fmt.Sprint("prod/", i) },
		"in a sibling":             func(i int) string { return fmt.Sprint(vault, "sys/token/", i) },
		"a subfolder for each key": func(i int) string { return fmt.Sprint(vault, i, "/k") },
		"in many old subfolders":   func(i int) string { return fmt.Sprint(vault, "logical/", i%500, "/", i) },
		"in a tree of subfolders":  func(i int) string { return fmt.Sprint(vault, "logical/", i%23, "/", i%29, "/", i) },
	} {
		f := newFillingMemory(t, 1<<20)
		f.create(store.FromClient, vault+"core/keyring")
		if err := f.List("", "", func(store.Listed) bool { return false }); err != nil { // it waits for the order of keys
			t.Fatal(err)
		}
		for i := range 10_000 {
			if f.takes(nameOf(i)) {
				f.create(store.FromClient, nameOf(i))
			}
		}
		taken := 0
		for ; taken < 100 && f.takes(fmt.Sprint(vault, "core/leader/", taken)); taken++ {
			f.create(store.FromClient, fmt.Sprint(vault, "core/leader/", taken))
		}
		if f.percentUsed() > 89 || taken < 3 || taken > 20 {
			t.Errorf("%s: %d %% are used, and the quiet subfolder has taken %d keys, want a few", name, f.percentUsed(), taken)
		}
	}
}

func TestOnlyClientsMakeAFolderGrow(t *testing.T) {
	for source, want := range map[store.Source]int64{store.FromClient: 80, store.FromNode: 94, store.FromBulkJob: 100} {
		f := newFillingMemory(t, 200<<10)
		for i := 0; f.takes("a/b/c/new"); i++ {
			f.create(source, fmt.Sprint("a/b/c/", i))
		}
		if got := f.percentUsed(); got != want {
			t.Errorf("the keys of source %d stop their folder at %d %%, want %d", source, got, want)
		}
	}
}

// A worker takes a lock for each job, and leaves a new subfolder behind.
func TestReleasedLocksLetNoRunawayPass(t *testing.T) {
	const lock = "jobs/lock"
	f := newFillingMemory(t, 200<<10)
	setHolder := func(session string) {
		f.version++
		rec := record.Record{Key: lock, Version: record.Version{HLC: f.version}, Lock: &record.Lock{Session: session}}
		if err := f.Apply(store.Batch{Records: []record.Record{rec}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.List("", "", func(store.Listed) bool { return false }); err != nil { // it waits for the order of keys
		t.Fatal(err)
	}
	for i := range 2000 {
		setHolder("worker")
		result := fmt.Sprint("jobs/", i, "/result")
		if f.takes(result) {
			f.create(store.FromClient, result)
		}
		setHolder("")
	}
	if got := f.percentUsed(); got > 89 {
		t.Errorf("beside %s, the runaway has filled %d %% of the memory, want 88", lock, got)
	}
}
