package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/internal/reserve"
)

// A filling is a store with history on a disk of 1 MiB.
type filling struct {
	*Store
	t       *testing.T
	disk    *faulty.Disk
	keys    []string // those that were stored
	version uint64
}

func newFilling(t *testing.T) *filling {
	f := &filling{t: t, disk: faulty.New()}
	f.disk.Resize(1 << 20)
	f.open()
	return f
}

func (f *filling) open() {
	f.t.Helper()
	var err error
	if f.Store, err = Open(f.disk, Options{Manual: true, History: time.Hour, HistoryBytes: 1 << 30}); err != nil {
		f.t.Fatal(err)
	}
}

// write stores size bytes, or a tombstone if size is negative.
func (f *filling) write(purpose store.Purpose, key string, size int) error {
	f.version++
	return f.Apply(store.Batch{Purpose: purpose, Records: []record.Record{{Key: key,
		Version: record.Version{HLC: f.version}, Deleted: size < 0, Value: bytes.Repeat([]byte("v"), max(size, 0))}}})
}

// fill stores new keys until one is refused, and returns how many bytes of values that has taken.
func (f *filling) fill(purpose store.Purpose, size int) (stored int) {
	f.t.Helper()
	for ; ; stored += size {
		key := fmt.Sprint("key", len(f.keys))
		if err := f.write(purpose, key, size); errors.Is(err, store.ErrFull) {
			return stored
		} else if err != nil {
			f.t.Fatal(err)
		}
		if f.keys = append(f.keys, key); len(f.keys)%64 == 0 {
			f.tend()
		}
	}
}

// tend does what a node does in the background.
func (f *filling) tend() {
	f.t.Helper()
	if err := errors.Join(f.Compact(f.t.Context()), f.Check(f.t.Context())); err != nil {
		f.t.Fatal(err)
	}
}

// However another program and clients fill the disk, each purpose finds room after the ones before it, and the
// store starts.
func TestTheReserveOutlastsAFullDisk(t *testing.T) {
	f := newFilling(t)
	f.disk.Occupy(math.MaxInt64)
	if f.tend(); !f.Full() {
		t.Fatal("the check doesn't notice a full disk")
	}
	for _, purpose := range []store.Purpose{store.ForValues, store.ForRepair, store.ForMetadata} {
		if stored, quarter := f.fill(purpose, 2<<10), int(f.reserve.Size()/4); stored < quarter/2 || stored > quarter {
			t.Errorf("purpose %d gets %d bytes, want nearly a quarter of the reserve, %d", purpose, stored, quarter)
		}
		f.disk.Occupy(math.MaxInt64)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	f.disk.Occupy(math.MaxInt64)
	f.open()
	if err := disk.WriteFile(f.Disk(), "placement.json", make([]byte, 4<<10)); err != nil || !f.Full() {
		t.Errorf("after a restart, the disk is full: %v, and a small file gets %v", f.Full(), err)
	}
	if _, found, err := f.Get(f.keys[0]); !found || err != nil {
		t.Errorf("Get after a restart: %v, %v", found, err)
	}
	f.disk.Occupy(-math.MaxInt64)
	if f.tend(); f.Full() || f.reserve.Held() != f.reserve.Size() {
		t.Errorf("with room again, Full = %v, and the reserve has %d of %d bytes", f.Full(), f.reserve.Held(), f.reserve.Size())
	}
}

// A third of the keys go, evenly from all segments, so that none is half garbage. History must not keep them.
func TestDeletesAndDropsEndAFullDisk(t *testing.T) {
	tier.CI(t)
	for name, free := range map[string]func(f *filling, key string) error{
		"delete": func(f *filling, key string) error { return f.write(store.ForMetadata, key, -1) },
		"drop":   func(f *filling, key string) error { return f.Apply(store.Batch{Drop: []int{hashring.SlotOf(key)}}) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFilling(t)
			first := f.fill(store.ForValues, 1<<10)
			f.fill(store.ForRepair, 1<<10)
			for chunk := range slices.Chunk(f.keys, 3) {
				err := free(f, chunk[0])
				if errors.Is(err, store.ErrFull) {
					f.tend()
					err = free(f, chunk[0])
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if f.tend(); f.Full() {
				t.Fatalf("the disk is still full: %+v", f.Stats())
			}
			if again := f.fill(store.ForValues, 1<<10); again < first/8 {
				t.Errorf("%d bytes fit after a third of %d have gone", again, first)
			}
		})
	}
}

// The tombstones are larger than the reserve, so compaction has to keep turning them into room.
func TestManySmallKeysCanBeDeleted(t *testing.T) {
	tier.CI(t)
	f := newFilling(t)
	f.fill(store.ForValues, 20)
	f.fill(store.ForRepair, 20)
	slices.SortFunc(f.keys, func(a, b string) int { return hashring.SlotOf(a) - hashring.SlotOf(b) })
	for i, key := range f.keys {
		if f.write(store.ForMetadata, key, -1) == nil {
			continue
		}
		f.tend()
		if err := f.write(store.ForMetadata, key, -1); err != nil {
			t.Fatalf("key %d of %d: %v", i, len(f.keys), err)
		}
	}
}

func TestCheckNoticesALostDirectory(t *testing.T) {
	for name, tt := range map[string]struct {
		change   func(dir string) error
		detached bool
	}{
		"deleted": {os.RemoveAll, true},
		"replaced by a copy": {func(dir string) error {
			return errors.Join(os.Rename(dir, dir+".old"), os.CopyFS(dir, os.DirFS(dir+".old")))
		}, true},
		"without its segment": {func(dir string) error { return os.Remove(filepath.Join(dir, segmentName(1))) }, true},
		"without files that hold no data": {func(dir string) error {
			return errors.Join(os.Remove(filepath.Join(dir, probeName)), os.Remove(filepath.Join(dir, reserve.Name)))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			d, err := disk.OpenOS(dir)
			if err != nil {
				t.Fatal(err)
			}
			f := &filling{t: t}
			if f.Store, err = Open(d, Options{Manual: true}); err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if f.tend(); tt.change(dir) != nil {
				t.Fatal("can't change the directory")
			}
			if err := f.Check(t.Context()); errors.Is(err, store.ErrDetached) != tt.detached {
				t.Errorf("Check = %v, want ErrDetached: %v", err, tt.detached)
			}
			if err := f.write(store.ForValues, "k", 1); (err != nil) != tt.detached {
				t.Errorf("a write after that gets %v", err)
			}
		})
	}
}

// NFS reports a full disk at fsync. That is final like any failed fsync, but the disk isn't broken.
func TestAFullDiskAtFsyncAsksForRoomAndARestart(t *testing.T) {
	f := newFilling(t)
	f.disk.Before(func(op faulty.Op) error {
		if op.Kind == "sync" {
			return syscall.ENOSPC
		}
		return nil
	})
	first := f.write(store.ForValues, "k", 1)
	f.disk.Before(nil)
	for _, err := range []error{first, f.write(store.ForValues, "k", 1), f.Check(t.Context())} {
		if !errors.Is(err, store.ErrFailed) || errors.Is(err, store.ErrFull) || !disk.IsFull(err) ||
			!strings.Contains(err.Error(), "free some space, then restart") {
			t.Errorf("got %v, want ErrFailed with the advice to free space", err)
		}
	}
}

// The disk has free bytes, and the probe of Check succeeds.
func TestRefusedWritesShowUntilTheirCauseEnds(t *testing.T) {
	for cause, kind := range map[syscall.Errno]string{syscall.ENOSPC: "create", syscall.EACCES: "create", syscall.EIO: "write"} {
		f := newFilling(t)
		f.disk.Before(func(op faulty.Op) error {
			if op.Kind == kind && strings.HasPrefix(op.Name, "segment") {
				return cause
			}
			return nil
		})
		f.fill(store.ForValues, 1<<10)
		if err := f.Check(t.Context()); err != nil || !strings.Contains(f.Stats().WriteError, cause.Error()) {
			t.Errorf("with %q, the check gives %v, and the write error is %q", cause, err, f.Stats().WriteError)
		}
		f.disk.Before(nil)
		if err := f.Check(t.Context()); err != nil || f.Stats().WriteError != "" {
			t.Errorf("after %q, the check gives %v, and the write error is %q", cause, err, f.Stats().WriteError)
		}
	}
}

// A low memory limit makes new segments smaller, but those from the time of a higher limit stay.
func TestAFullDiskCompactsTheLargerSegmentsOfAnEarlierStart(t *testing.T) {
	tier.CI(t)
	const value = 256 << 10
	f := &filling{t: t, disk: faulty.New()}
	f.disk.Resize(1 << 30)
	f.open()
	keys := int(f.options.SegmentBytes / value)
	for i := range keys {
		if err := f.write(store.ForValues, fmt.Sprint("old", i), value); err != nil {
			t.Fatal(err)
		}
	}
	err := f.Close()
	if err == nil {
		f.Store, err = Open(f.disk, Options{Manual: true, SegmentBytes: 1 << 20})
	}
	if err != nil {
		t.Fatal(err)
	}
	f.disk.Occupy(math.MaxInt64)
	f.tend()
	before := f.Stats().DiskBytes
	for i := range keys / 5 {
		if err := f.write(store.ForMetadata, fmt.Sprint("old", i), -1); err != nil {
			t.Fatal(err)
		}
	}
	f.tend()
	if after := f.Stats().DiskBytes; after >= before {
		t.Errorf("the segments took %d bytes, and take %d after a fifth of the keys have gone", before, after)
	}
}
