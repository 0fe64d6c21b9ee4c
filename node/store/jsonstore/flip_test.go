package jsonstore

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

// filled returns a disk with some segments, of which one was compacted. With hints the store was
// closed; without, it was killed and the hints were removed.
func filled(t *testing.T, hints bool) (*faulty.Disk, *runner, []store.Batch) {
	t.Helper()
	d := faulty.New()
	r := newRunner(d, small())
	r.options.SegmentBytes = 1 << 10
	var batches []store.Batch
	for i, s := range script(rand.New(rand.NewPCG(7, 7)), 22) {
		if s.do == "" {
			batches = append(batches, s.batch)
		}
		if i == 15 {
			s.do = "compact"
		}
		if err := r.do(s); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.do(step{batch: store.Batch{Records: []record.Record{{Key: "last",
		Version: record.Version{HLC: 1 << 30}, Value: []byte("write")}}}}); err != nil {
		t.Fatal(err)
	}
	if len(r.store.segments.list()) < 3 {
		t.Fatalf("%d segments, want some", len(r.store.segments.list()))
	}
	if err := r.store.Close(); err != nil {
		t.Fatal(err)
	}
	r.store = nil
	for _, name := range names(t, d) {
		if strings.HasPrefix(name, "hint-") && !hints {
			if err := d.Drop(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	return d, r, batches
}

func names(t *testing.T, d *faulty.Disk) []string {
	t.Helper()
	all, err := d.List()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// TestNeverServesDamage flips a bit of each byte of each file. Then the store must refuse to open,
// or return the stored value or ErrCorrupt for each key. It never returns another value, an older
// one, or none. Only without hints, damage to the very last write may count as a torn write.
func TestNeverServesDamage(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	for _, hints := range []bool{true, false} {
		t.Run(fmt.Sprintf("hints=%v", hints), func(t *testing.T) {
			d, r, _ := filled(t, hints)
			rng := rand.New(rand.NewPCG(8, 8))
			tally := map[string]int{}
			for _, name := range names(t, d) {
				data := d.Bytes(name)
				for at := rng.IntN(every); at < len(data); at += every {
					damaged := append([]byte{}, data...)
					damaged[at] ^= 1 << rng.IntN(8)
					c := d.Clone()
					c.Put(name, damaged)
					tally[examine(t, rng, c, r.acked, fmt.Sprintf("%s byte %d", name, at))]++
				}
			}
			t.Logf("%v", tally)
			if tally["lost"] == 0 || tally["one key"] == 0 {
				t.Error("want damage of one key, and damage by which the store is lost")
			}
		})
	}
}

// TestNeverServesMuchDamage does several things at once to a store without hints. It flips bits,
// blanks lines, removes some and repeats others. Only the very last write stays whole: damage there
// looks like a torn write.
func TestNeverServesMuchDamage(t *testing.T) {
	tier.CI(t)
	d, r, _ := filled(t, false)
	var segments []string
	for _, name := range names(t, d) {
		if strings.HasPrefix(name, "segment-") {
			segments = append(segments, name)
		}
	}
	for seed := range uint64(4000 / every) {
		rng := rand.New(rand.NewPCG(seed, 9))
		c := d.Clone()
		why := fmt.Sprintf("seed %d:", seed)
		for range 1 + rng.IntN(3) {
			i := rng.IntN(len(segments))
			what := ""
			lines := bytes.SplitAfter(c.Bytes(segments[i]), []byte{'\n'})
			lines, what = hurt(rng, lines)
			why += fmt.Sprintf(" %s in %s", what, segments[i])
			c.Put(segments[i], bytes.Join(lines, nil))
		}
		examine(t, rng, c, r.acked, why)
	}
}

// hurt damages the lines of a segment, but for the header and the last one.
func hurt(rng *rand.Rand, lines [][]byte) ([][]byte, string) {
	if len(lines) < 4 {
		return lines, "nothing"
	}
	at := 1 + rng.IntN(len(lines)-3)
	line := bytes.Clone(lines[at])
	lines = slices.Clone(lines)
	switch rng.IntN(4) {
	case 0:
		return slices.Delete(lines, at, at+1), fmt.Sprintf("line %d lost", at)
	case 1:
		clear(line[:rng.IntN(len(line))])
		lines[at] = line
		return lines, fmt.Sprintf("line %d blanked", at)
	case 2:
		to := at + rng.IntN(len(lines)-2-at+1)
		return slices.Insert(lines, to, line), fmt.Sprintf("line %d repeated before %d", at, to)
	}
	line[rng.IntN(len(line))] ^= 1 << rng.IntN(8)
	lines[at] = line
	return lines, fmt.Sprintf("bit of line %d flipped", at)
}

// examine opens d and says what became of the damage.
func examine(t *testing.T, rng *rand.Rand, d *faulty.Disk, want content, why string) string {
	t.Helper()
	s, err := Open(d, small())
	switch {
	case errors.Is(err, store.ErrLost):
		return "lost"
	case errors.Is(err, ErrForeign) || errors.Is(err, ErrMissing) || errors.Is(err, store.ErrFormat):
		return "refused"
	case err != nil:
		t.Fatalf("%s: Open: %v", why, err)
	}
	corrupt := checkHonest(t, s, want, why)
	st := s.Stats()
	if corrupt > 0 && st.Damaged == 0 {
		t.Fatalf("%s: %d keys are damaged, but Stats() = %+v", why, corrupt, st)
	}
	outcome := "harmless"
	if st.Damaged > 0 {
		outcome = "one key"
	}
	if rng.IntN(20) == 0 {
		repair(t, s, d, want, why)
		corrupt = 0
	}
	if rng.IntN(5) > 0 {
		if err := s.segments.close(); err != nil {
			t.Fatal(err)
		}
		return outcome
	}
	goOn(t, s, d, want, why, corrupt)
	return outcome
}

// goOn compacts, closes and opens again: what was known to be damaged must not be forgotten.
func goOn(t *testing.T, s *Store, d *faulty.Disk, want content, why string, corrupt int) {
	t.Helper()
	why += ", compacted and opened again"
	if err := s.Compact(t.Context()); err != nil {
		t.Fatalf("%s: Compact: %v", why, err)
	}
	checkHonest(t, s, want, why)
	if err := s.Close(); err != nil {
		t.Fatalf("%s: Close: %v", why, err)
	}
	s, err := Open(d, small())
	if err != nil {
		t.Fatalf("%s: Open: %v", why, err)
	}
	if again := checkHonest(t, s, want, why); again != corrupt {
		t.Fatalf("%s: %d keys are damaged, want %d as before", why, again, corrupt)
	}
	if err := s.segments.close(); err != nil {
		t.Fatal(err)
	}
}

// checkHonest checks each answer and returns how many keys can't be read.
func checkHonest(t *testing.T, s *Store, want content, why string) (corrupt int) {
	t.Helper()
	digests := want.digests()
	var keys []store.Listed
	if err := s.List("", "", func(k store.Listed) bool {
		keys = append(keys, k)
		return true
	}); err != nil {
		t.Fatalf("%s: List: %v", why, err)
	}
	s.Read(keys, func(i int, got record.Record, err error) bool {
		want := want.records[keys[i].Key]
		if (err == nil && !sameRecord(got, want)) || (err != nil && !errors.Is(err, store.ErrCorrupt)) {
			t.Fatalf("%s: Read of %q = %v, %v, want %v", why, keys[i].Key, got, err, want)
		}
		return true
	})
	for key, r := range want.records {
		got, ok, err := s.Get(key)
		h, _ := s.Head(key)
		switch {
		case errors.Is(err, store.ErrCorrupt):
			corrupt++
			if h, known := s.Head(key); !known || !h.Damaged {
				t.Fatalf("%s: Head(%q) = %v, %v of a damaged key", why, key, h, known)
			}
			if slot := hashring.SlotOf(key); s.Digest(slot) == digests[slot] &&
				!r.Version.IsZero() {
				t.Fatalf("%s: the digest of slot %d is that of a healthy one, but %q is damaged",
					why, slot, key)
			}
		case key == "last" && err == nil && !ok: // taken for a torn write
		case err != nil || !ok || !sameRecord(got, r):
			t.Fatalf("%s: Get(%q) = %v, %v, %v, want %v", why, key, got, ok, err, r)
		case h != headOf(r):
			t.Fatalf("%s: Head(%q) = %v, want %v", why, key, h, r)
		}
	}
	for i := range scriptKeys {
		key := scriptKey(i)
		if _, known := want.records[key]; known {
			continue
		}
		if got, ok, err := s.Get(key); ok && sameRecord(got, want.forgotten[key]) {
			continue
		} else if ok || err != nil {
			t.Fatalf("%s: Get(%q) = %v, %v, %v, want none: it was dropped or forgotten", why, key,
				got, ok, err)
		}
	}
	for slot, state := range want.states {
		if got := string(s.SlotState(slot)); got != state {
			t.Fatalf("%s: SlotState(%d) = %q, want %q", why, slot, got, state)
		}
	}
	return corrupt
}

// repair stores everything again, as a replica does from what the others hold, and checks that
// compaction then clears the damage away.
func repair(t *testing.T, s *Store, d *faulty.Disk, want content, why string) {
	t.Helper()
	b := store.Batch{}
	for _, r := range want.records {
		b.Records = append(b.Records, r)
	}
	if err := s.Apply(b); err != nil {
		t.Fatal(err)
	}
	if err := s.Compact(t.Context()); err != nil {
		t.Fatalf("%s: Compact after repair: %v", why, err)
	}
	c := d.Clone()
	again, err := Open(c, small())
	if err != nil {
		t.Fatalf("%s: Open after repair: %v", why, err)
	}
	if difference := want.differs(again); difference != "" {
		t.Fatalf("%s: after repair %s", why, difference)
	}
	if err := again.segments.close(); err != nil {
		t.Fatal(err)
	}
}

// TestDamageInTheMiddle looks at one case closely: a line whose value is damaged, one whose key is,
// and a slot's state. Of the last two nobody can tell what is missing.
func TestDamageInTheMiddle(t *testing.T) {
	for damage, want := range map[string]error{
		"new value": nil, "damaged-key": store.ErrLost, "promised": store.ErrLost,
	} {
		t.Run(damage, func(t *testing.T) {
			d := faulty.New()
			r := newRunner(d, Options{Manual: true})
			for i, value := range []string{"old value", "new value", "after"} {
				rec := record.Record{
					Key: []string{"damaged-key", "damaged-key", "after"}[i], Value: []byte(value),
					Version: record.Version{HLC: uint64(i + 1)},
				}
				b := store.Batch{Records: []record.Record{rec}}
				if i == 1 {
					b.Slots = []store.SlotState{{Slot: 3, State: []byte(`{"promised":1}`)}}
				}
				if err := r.do(step{batch: b}); err != nil {
					t.Fatal(err)
				}
			}
			name := r.store.active.name()
			data := d.Bytes(name)
			data[strings.LastIndex(string(data), damage)] ^= 1
			d.Put(name, data)
			s, err := Open(d, Options{Manual: true})
			if !errors.Is(err, want) {
				t.Fatalf("Open: %v, want %v", err, want)
			}
			if err != nil {
				return
			}
			if _, _, err := s.Get("damaged-key"); !errors.Is(err, store.ErrCorrupt) {
				t.Errorf("Get(damaged-key): %v, want %v", err, store.ErrCorrupt)
			}
			if _, ok, err := s.Get("after"); err != nil || !ok {
				t.Errorf("Get(after): %v, %v", ok, err)
			}
			if st := s.Stats(); st.Damaged != 1 || st.Unrepaired != 1 {
				t.Errorf("Stats() = %+v, want 1 damaged and unrepaired", st)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if s, err = Open(d, Options{Manual: true}); err != nil {
				t.Fatal(err)
			}
			if h, ok := s.Head("damaged-key"); !ok || !h.Damaged {
				t.Errorf("with a hint, Head(damaged-key) = %+v, %v, want damage", h, ok)
			}
		})
	}
}

// TestDamagedStateIsWrittenAgain damages the state of a slot while the store runs. The state is in
// memory, so a compaction writes it again.
func TestDamagedStateIsWrittenAgain(t *testing.T) {
	d, r, _ := filled(t, true)
	if err := r.open(); err != nil {
		t.Fatal(err)
	}
	slot := store.SlotState{Slot: 3, State: []byte(`"damaged"`)}
	if err := r.do(step{batch: store.Batch{Slots: []store.SlotState{slot},
		Drop: []int{9}}}); err != nil {
		t.Fatal(err)
	}
	seg := r.store.active
	if err := r.do(step{batch: store.Batch{Drop: []int{10}}}); err != nil { // begins a segment
		t.Fatal(err)
	}
	text := string(d.Bytes(seg.name()))
	for _, what := range []string{"damaged", "dropped"} {
		d.Flip(seg.name(), int64(strings.Index(text, what)), 1)
	}
	if err := r.store.compactRun(t.Context(), []*segment{seg}); err != nil {
		t.Fatal(err)
	}
	if err := r.store.segments.close(); err != nil {
		t.Fatal(err)
	}
	for _, file := range names(t, d) {
		if strings.HasPrefix(file, "hint-") {
			if err := d.Drop(file); err != nil {
				t.Fatal(err)
			}
		}
	}
	verify(t, d, r.options, []content{r.acked}, "after compaction, without hints")
}

// TestReadsTheDiskThrough damages a value and the state of a slot, and asks for neither. Within a
// day the value is known to be damaged, and the state is whole on disk again.
func TestReadsTheDiskThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := faulty.New()
		o := small()
		o.Manual = false
		s, err := Open(d, o)
		if err != nil {
			t.Fatal(err)
		}
		b := putsFor(0, 3)
		b.Slots = []store.SlotState{{Slot: 3, State: []byte(`"promised"`)}}
		if err := s.Apply(b); err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{"value 2", "promised"} {
			d.Flip(s.active.name(), int64(bytes.Index(d.Bytes(s.active.name()), []byte(text))), 1)
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if h, ok := s.Head(scriptKey(1)); !ok || !h.Damaged || s.Stats().Damaged != 1 {
			t.Errorf("Head = %+v, %v, Stats() = %+v, want damage to be found", h, ok, s.Stats())
		}
		b.Slots = nil
		if err := s.Apply(b); err != nil { // the value is repaired, so that compaction can go on
			t.Fatal(err)
		}
		time.Sleep(25 * time.Hour)
		synctest.Wait()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		for _, name := range d.Names() {
			if strings.HasPrefix(name, "hint-") {
				if err := d.Drop(name); err != nil {
					t.Fatal(err)
				}
			}
		}
		s, err = Open(d, small())
		if err != nil {
			t.Fatal(err)
		}
		if state := string(s.SlotState(3)); state != `"promised"` || s.Stats().Damaged != 0 {
			t.Errorf("the state is %s, %+v, want all whole again", state, s.Stats())
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestLostBatchIsNoticed takes away one of three batches, of which nothing is left to see.
func TestLostBatchIsNoticed(t *testing.T) {
	d := faulty.New()
	r := newRunner(d, Options{Manual: true})
	for i := range 3 {
		if err := r.do(step{batch: putsFor(i, 1)}); err != nil {
			t.Fatal(err)
		}
	}
	name := r.store.active.name()
	lines := bytes.SplitAfter(d.Bytes(name), []byte{'\n'})
	d.Put(name, bytes.Join(slices.Delete(lines, 2, 3), nil)) // the header is line 0
	if _, err := Open(d, Options{Manual: true}); !errors.Is(err, store.ErrLost) {
		t.Errorf("Open: %v, want %v", err, store.ErrLost)
	}
}
