package jsonstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// A snapshotStore is a store with small segments, in which any failure ends the test.
type snapshotStore struct {
	*Store
	t       *testing.T
	disk    *faulty.Disk
	options Options
	version uint64
}

func newSnapshotStore(t *testing.T, diskSize int64, history time.Duration) *snapshotStore {
	s := &snapshotStore{t: t, disk: faulty.New(),
		options: Options{Manual: true, Unpaced: true, SegmentBytes: 16 << 10, History: history, HistoryBytes: 1 << 30}}
	s.disk.Resize(diskSize)
	s.open()
	t.Cleanup(func() { s.must(s.Close()) })
	return s
}

func (s *snapshotStore) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *snapshotStore) open() {
	s.t.Helper()
	var err error
	s.Store, err = Open(s.disk, s.options)
	s.must(err)
}

func (s *snapshotStore) reopen() {
	s.t.Helper()
	s.must(s.Close())
	s.open()
}

func (s *snapshotStore) write(r record.Record) {
	s.t.Helper()
	s.version++
	r.Version = record.Version{HLC: s.version}
	s.must(s.Apply(store.Batch{Records: []record.Record{r}}))
}

func (s *snapshotStore) put(key, value string) {
	s.t.Helper()
	s.write(record.Record{Key: key, Value: []byte(value)})
}

func (s *snapshotStore) snapshot(prefix string) store.Snapshot {
	s.t.Helper()
	n, err := s.Snapshot(prefix)
	s.must(err)
	return n
}

// retiring returns a snapshot of "dir/" whose values have all been replaced and compacted away.
func (s *snapshotStore) retiring() store.Snapshot {
	s.t.Helper()
	fill := func(letter string) {
		for i := range 64 {
			s.put(fmt.Sprint("dir/", i), strings.Repeat(letter, 1000))
		}
	}
	fill("a")
	n := s.snapshot("dir/")
	fill("b")
	s.must(s.Compact(s.t.Context()))
	if s.retired.bytes.Load() == 0 {
		s.t.Fatal("no segment is retired, so the test shows nothing")
	}
	return n
}

// valuesOf returns the values of a snapshot in the order of their keys, and the errors.
func valuesOf(n store.Snapshot, prefix string) (values []string, err error) {
	var keys []store.Listed
	err = n.List(prefix, "", nil, func(k store.Listed) bool {
		keys = append(keys, k)
		return true
	})
	values = make([]string, len(keys))
	n.Read(keys, func(i int, r record.Record, readErr error) bool {
		values[i], err = string(r.Value), errors.Join(err, readErr)
		return true
	})
	return values, err
}

func wantEnded(t *testing.T, n store.Snapshot, want error) {
	t.Helper()
	if err := n.Unsettled(func(store.Listed) bool { return true }); !errors.Is(err, want) {
		t.Errorf("the snapshot's error is %v, want %v", err, want)
	}
}

func unsettledKeys(t *testing.T, n store.Snapshot) (keys []string) {
	t.Helper()
	if err := n.Unsettled(func(k store.Listed) bool {
		keys = append(keys, k.Key)
		return true
	}); err != nil {
		t.Fatal(err)
	}
	slices.Sort(keys)
	return keys
}

func TestASnapshotKeepsCompactedFilesUntilItIsClosed(t *testing.T) {
	s := newSnapshotStore(t, 0, 0)
	s.snapshot("other/") // it needs no file, and stays open
	n := s.retiring()
	values, err := valuesOf(n, "dir/")
	if want := strings.Repeat("a", 64*1000); err != nil || strings.Join(values, "") != want {
		t.Errorf("the snapshot has %d values, %v, want the 64 old ones", len(values), err)
	}
	held, retired := s.disk.OpenFiles(), len(s.retired.byID)
	n.Close()
	if got := s.disk.OpenFiles(); got != held-retired || s.retired.bytes.Load() != 0 {
		t.Errorf("%d files are open after the snapshot's Close, want %d", got, held-retired)
	}

	s.retiring()
	s.must(s.Close())
	if got := s.disk.OpenFiles(); got != 0 {
		t.Errorf("%d files are open after the store's Close", got)
	}
}

func TestSnapshotsGiveWayOnAFullDisk(t *testing.T) {
	for _, history := range []time.Duration{0, time.Hour} {
		t.Run(fmt.Sprint("history=", history), func(t *testing.T) {
			s := newSnapshotStore(t, 1<<20, history)
			other, n := s.snapshot("other/"), s.retiring()
			free, _ := s.disk.Space()
			s.disk.Occupy(free)
			s.put("k", "v")
			wantEnded(t, n, errEndedForDisk)
			wantEnded(t, other, nil)
			if history == 0 && s.Full() {
				t.Error("the write has used the reserve, though the snapshot's files had enough space")
			}
		})
	}
	t.Run("without a write", func(t *testing.T) {
		s := newSnapshotStore(t, 1<<20, 0)
		n := s.retiring()
		s.must(s.Check(t.Context()))
		wantEnded(t, n, nil)
		free, _ := s.disk.Space()
		s.disk.Occupy(free - s.reserve.Size()/2)
		s.must(s.Check(t.Context()))
		wantEnded(t, n, errEndedForDisk)
	})
}

func TestErasureEndsTheSnapshotsWithTheValue(t *testing.T) {
	s := newSnapshotStore(t, 0, 0)
	erase := func(key string) {
		t.Helper()
		report, err := s.EraseKey(t.Context(), &erasure.Request{Key: key, UpTo: record.Version{HLC: s.version}})
		if err != nil || report.Left > 0 {
			t.Fatalf("EraseKey = %+v, %v", report, err)
		}
	}
	// The file that this snapshot holds has the value, though the snapshot doesn't show it.
	s.put("secret", "hunter2")
	neighbor := s.retiring()
	s.write(record.Record{Key: "secret", Deleted: true})
	later := s.snapshot("")
	erase("secret")
	wantEnded(t, neighbor, errEndedForErasure)
	wantEnded(t, later, nil)

	// The erasure fails to compact this value's segment.
	s.put("secret", "hunter3")
	showing := s.snapshot("sec")
	s.write(record.Record{Key: "secret", Deleted: true})
	s.disk.Before(func(op faulty.Op) error {
		if op.Changes() {
			return errors.New("the disk is broken")
		}
		return nil
	})
	if _, err := s.EraseKey(t.Context(), &erasure.Request{Key: "secret", UpTo: record.Version{HLC: s.version}}); err == nil {
		t.Fatal("EraseKey has succeeded on a broken disk")
	}
	s.disk.Before(nil)
	wantEnded(t, showing, errEndedForErasure)
}

func TestASnapshotKeepsWhatWasDamagedAndWhatWasNot(t *testing.T) {
	s := newSnapshotStore(t, 0, 0)
	s.put("k", "precious")
	slot, healthy := hashring.SlotOf("k"), s.snapshot("")
	digest := s.Digest(slot)
	flip := func() {
		name := s.active.name()
		s.disk.Flip(name, int64(bytes.Index(s.disk.Bytes(name), []byte("recious"))-1), 1)
	}
	flip()
	if _, _, err := s.get("k", s.readLine); !errors.Is(err, store.ErrCorrupt) {
		t.Fatalf("Get: %v, want ErrCorrupt", err)
	}
	s.last.parts.Store(nil)
	damaged := s.snapshot("")
	if _, err := valuesOf(healthy, ""); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("a read of the damaged line: %v, want ErrCorrupt", err)
	}
	check := func() {
		t.Helper()
		if keys := unsettledKeys(t, healthy); len(keys) > 0 || healthy.Digest(slot) != digest {
			t.Errorf("the snapshot from before the damage has %q unsettled, and the digest %x", keys, healthy.Digest(slot))
		}
		if keys := unsettledKeys(t, damaged); len(keys) != 1 || damaged.Digest(slot) != 0 {
			t.Errorf("the snapshot of the damage has %q unsettled, and the digest %x", keys, damaged.Digest(slot))
		}
	}
	check()
	flip()
	s.rereadDamaged(t.Context())
	if keys := unsettledKeys(t, s.snapshot("")); len(keys) > 0 {
		t.Errorf("%q is unsettled, though it reads again", keys)
	}
	check()
}

func TestMarksAreLearnedAfterAStart(t *testing.T) {
	s := newSnapshotStore(t, 0, 0)
	s.write(record.Record{Key: "ballot", Ballot: record.Version{HLC: math.MaxInt32}})
	s.write(record.Record{Key: "origin", Origin: record.Version{HLC: 1}})
	s.write(record.Record{Key: "transaction", Lock: new(record.Lock)})
	used, _ := s.Memory()
	want := func(keys ...string) {
		t.Helper()
		if got := unsettledKeys(t, s.snapshot("")); !slices.Equal(got, keys) {
			t.Errorf("Unsettled gave %q, want %q", got, keys)
		}
	}
	s.reopen()
	want("ballot", "origin")
	s.must(s.Compact(t.Context()))
	want("ballot")
	if got, _ := s.Memory(); got != used {
		t.Errorf("the keys take %d bytes, and took %d before the start", got, used)
	}

	s.must(s.Close())
	s.disk.Put(hintName(1), withoutEmptyLockBit(s.disk.Bytes(hintName(1)), "transaction"))
	s.open()
	want("ballot", "origin", "transaction")
	s.must(s.Compact(t.Context()))
	s.reopen()
	want("ballot", "origin")

	s.must(s.Close())
	synctest.Test(t, func(t *testing.T) {
		running, err := Open(s.disk, Options{})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if running.index.HasUnreadMarks() {
			t.Error("a running store doesn't learn its marks")
		}
		if err := running.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// withoutEmptyLockBit returns a hint with the item of a key as 0.13 writes it.
func withoutEmptyLockBit(hint []byte, key string) []byte {
	const flagsBeforeKey, bit = 9, 1 << 3
	body := hint[:len(hint)-4]
	body[bytes.Index(body, []byte(key))-flagsBeforeKey] &^= bit
	return binary.LittleEndian.AppendUint32(body, crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
}

func TestARecordWhoseMarkCantBeReadIsUnsettled(t *testing.T) {
	s := newSnapshotStore(t, 0, 0)
	s.write(record.Record{Key: "k", Origin: record.Version{HLC: 1}})
	s.reopen()
	name := s.active.name()
	s.disk.Flip(name, int64(bytes.Index(s.disk.Bytes(name), []byte(`"origin":"`))+12), 1)
	s.must(s.learnMarks(t.Context()))
	if keys := unsettledKeys(t, s.snapshot("")); len(keys) != 1 {
		t.Errorf("Unsettled gave %q, want the key with the damaged origin", keys)
	}
}
