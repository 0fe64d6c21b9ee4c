package jsonstore

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// TestDropStaysWhileACompactionIsUnderWay drops slots at each step of a compaction that has copied
// their records, or is about to: none may come back.
func TestDropStaysWhileACompactionIsUnderWay(t *testing.T) {
	for _, point := range []string{PointCompactCopied, PointCompactNamed, PointCompactSwung,
		PointCompactDone} {
		t.Run(point, func(t *testing.T) {
			d := faulty.New()
			r := newRunner(d, small())
			at := func(string) {}
			r.options.At = func(p string) { at(p) }
			for i := range 80 { // with 60, compaction copies none of what is dropped
				if err := r.do(step{batch: putsFor(i, 2)}); err != nil {
					t.Fatal(err)
				}
			}
			dropped := 0
			at = func(p string) {
				if p != point || dropped > 0 {
					return
				}
				dropped++
				b := store.Batch{Records: []record.Record{scriptPut(3, 1000)}}
				for key := range r.acked.records {
					if slot := hashring.SlotOf(key); slot%3 > 0 || key == scriptKey(3) {
						b.Drop = append(b.Drop, slot)
					}
				}
				if err := r.do(step{batch: b}); err != nil {
					t.Error(err)
				}
				verify(t, d.Clone(), r.options, []content{r.acked}, "dropped, then killed")
			}
			for range 2 {
				if err := r.do(step{do: "compact"}); err != nil {
					t.Fatal(err)
				}
				wantOneOf(t, r.store, []content{r.acked}, "after compaction")
				verify(t, d.Clone(), r.options, []content{r.acked}, "after compaction and a kill")
			}
			if dropped == 0 {
				t.Fatal("nothing was compacted")
			}
		})
	}
}

func scriptPut(i int, version uint64) record.Record {
	return record.Record{Key: scriptKey(i), Version: record.Version{HLC: version},
		Value: fmt.Appendf(nil, "value %d", version)}
}

// putsFor makes the i-th batch of n records. Each key comes once, then a few of them over and over.
// So the others lie among garbage.
func putsFor(i, n int) (b store.Batch) {
	for j := range n {
		key := i*n + j
		if key >= scriptKeys {
			key %= 8
		}
		b.Records = append(b.Records, scriptPut(key, uint64(i*n+j+1)))
	}
	return b
}

// TestDropGivesDiskAndMemoryBack fills slots and drops them. The disk must shrink, and the tables
// must be empty. Once all older lines are gone, the notes of the drops must go too.
func TestDropGivesDiskAndMemoryBack(t *testing.T) {
	d := faulty.New()
	r := newRunner(d, small())
	r.options.SegmentBytes = 24 << 10
	for i := range 200 {
		if err := r.do(step{batch: putsFor(i, 3)}); err != nil {
			t.Fatal(err)
		}
	}
	b := store.Batch{Records: []record.Record{scriptPut(0, 5000)}}
	for i := range scriptKeys {
		b.Drop = append(b.Drop, hashring.SlotOf(scriptKey(i)))
	}
	if err := r.do(step{batch: b}); err != nil {
		t.Fatal(err)
	}
	s := r.store
	if st := s.Stats(); st.Keys != 1 || st.Tombstones != 0 {
		t.Errorf("Stats() = %+v, want one key", st)
	}
	s.commit.Lock()
	err := s.rotateLocked()
	s.commit.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Compact(t.Context()); err != nil {
		t.Fatal(err)
	}
	if st := s.Stats(); st.DiskBytes > 3<<10 {
		t.Errorf("Stats() = %+v, want little on disk", st)
	}
	for _, seg := range s.segments.list() {
		if strings.Contains(string(d.Bytes(seg.name())), "dropped") {
			t.Errorf("%s still says what was dropped, though nothing is older", seg.name())
		}
	}
	verify(t, d.Clone(), r.options, []content{r.acked}, "after a kill")
}

// TestDamageFoundWhileRunning flips a bit under an open store. The Get that meets it must make
// Head, Heads and the digest tell of it, and storing the record again must make all good.
func TestDamageFoundWhileRunning(t *testing.T) {
	d := faulty.New()
	r := newRunner(d, Options{Manual: true})
	if err := r.do(step{batch: store.Batch{Records: []record.Record{scriptPut(1, 1),
		scriptPut(2, 2)}}}); err != nil {
		t.Fatal(err)
	}
	s, slot := r.store, hashring.SlotOf(scriptKey(1))
	healthy := s.Digest(slot)
	at := strings.Index(string(d.Bytes(s.active.name())), "value 1")
	if _, err := s.active.file.WriteAt([]byte("V"), int64(at)); err != nil {
		t.Fatal(err)
	}
	s.last.parts.Store(nil) // as after some megabytes of other writes
	if _, _, err := s.Get(scriptKey(1)); !errors.Is(err, store.ErrCorrupt) {
		t.Fatalf("Get of a damaged record: %v, want %v", err, store.ErrCorrupt)
	}
	want := store.Head{Version: record.Version{HLC: 1}, Damaged: true}
	if h, ok := s.Head(scriptKey(1)); !ok || h != want {
		t.Errorf("Head = %+v, %v, want %+v", h, ok, want)
	}
	heads := map[string]store.Head{}
	if err := s.Heads(slot, "", func(key string,
		h store.Head) bool {
		heads[key] = h
		return true
	}); err != nil || heads[scriptKey(1)] != want {
		t.Errorf("Heads gave %v, %v, want %+v", heads, err, want)
	}
	if s.Digest(slot) == healthy {
		t.Error("the digest is that of a healthy slot")
	}
	if err := r.do(step{batch: store.Batch{Records: []record.Record{scriptPut(1,
		1)}}}); err != nil {
		t.Fatal(err)
	}
	if s.Digest(slot) != healthy {
		t.Error("the digest is not that of a healthy slot though the record was stored again")
	}
	wantOneOf(t, s, []content{r.acked}, "after the repair")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestDropStaysThoughItsSegmentIsCompactedAlone compacts the segment of a drop while what was
// dropped lies in an earlier one.
func TestDropStaysThoughItsSegmentIsCompactedAlone(t *testing.T) {
	f := newForgetful(t)
	f.apply(value("k"), value("stays"))
	if err := f.store.Apply(store.Batch{Drop: []int{hashring.SlotOf("k")}}); err != nil {
		t.Fatal(err)
	}
	f.rotate()
	f.compact(2)
	f.wantLine(`"dropped":true`, true)
	f.reopen(1, 2, 3) // nothing but the lines
	if r, ok, err := f.store.Get("k"); ok || err != nil {
		t.Errorf("Get(k) = %v, %v, %v, want none", r, ok, err)
	}
	f.compact(1)
	f.compact(1, 2)
	f.wantLine(`"dropped":true`, false)
	f.wantLine("value of k", false)
	f.reopen()
	if r, ok, err := f.store.Get("k"); ok || err != nil {
		t.Errorf("Get(k) = %v, %v, %v, want none", r, ok, err)
	}
	if err := f.store.Close(); err != nil {
		t.Fatal(err)
	}
}
