package jsonstore

import (
	"bytes"
	"io/fs"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/retention"
)

// The names of the files of history.
const (
	pastPrefix  = "past-"
	keysPrefix  = "keys-"
	historyFile = "history.json"
)

// A testClock is a clock that a test sets.
type testClock struct{ time.Time }

func (c *testClock) now() time.Time { return c.Time }

func newTestClock() *testClock {
	return &testClock{time.Date(2026, 12, 24, 14, 0, 0, 0, time.UTC)}
}

// versionsOn returns what the lines of all files say, as "key version".
func versionsOn(d *faulty.Disk) map[string]bool {
	found := map[string]bool{}
	for _, name := range d.Names() {
		if strings.HasSuffix(name, ".jsonl") {
			for raw := range bytes.Lines(d.Bytes(name)) {
				l := jsonl.Decode(bytes.TrimSuffix(raw, []byte{'\n'}))
				if l.OK && l.Kind == jsonl.KindRecord {
					found[l.Key+" "+l.Newest().String()] = true
				}
			}
		}
	}
	return found
}

func pastFiles(d *faulty.Disk) []string {
	return slices.DeleteFunc(d.Names(), func(name string) bool {
		return !strings.HasPrefix(name, pastPrefix)
	})
}

// bytesOfPast returns the size of the retained files and their version indexes.
func bytesOfPast(d *faulty.Disk) (bytes int64) {
	for _, name := range pastFiles(d) {
		index := retention.IndexName(retention.File{Name: name}.ID())
		bytes += int64(len(d.Bytes(name)) + len(d.Bytes(index)))
	}
	return bytes
}

// tellsOf returns all that the store tells of the past, as "key version".
func tellsOf(t *testing.T, s *Store) map[string]bool {
	t.Helper()
	q := asof.Query{To: at(math.MaxInt), Most: 1 << 20}
	lines, next, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
	if err != nil || next != nil {
		t.Fatalf("Past ends at %v, %v", next, err)
	}
	told := map[string]bool{}
	for _, l := range lines {
		told[l.Key+" "+l.Version.String()] = true
	}
	return told
}

// TestThePastStays cuts the power before changes that a script makes to its disk. Each version that
// was acknowledged must still be in some file, after the next start and compaction as well. Past
// must tell of it.
func TestThePastStays(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	states, files, all := 0, 0, 0
	for seed := range uint64(3) {
		rng := rand.New(rand.NewPCG(seed, 77))
		d := faulty.New()
		o := small()
		o.HistoryBytes = 1 << 30
		r := newRunner(d, o)
		written := map[string]string{} // what Past tells of it
		d.Before(func(op faulty.Op) error {
			if !op.Changes() || rng.IntN(2) > 0 || (op.Kind == "write" && rng.IntN(2) > 0) {
				return nil
			}
			for _, keep := range []faulty.Keep{faulty.KeepNone, faulty.KeepTorn} {
				states++
				cut := d.PowerCut(keep, rng)
				s, err := Open(cut, o)
				if err != nil {
					t.Fatalf("Open after a power cut before %s %s: %v", op.Kind, op.Name, err)
				}
				if states%5 == 0 {
					if err := s.Compact(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				found, told := versionsOn(cut), tellsOf(t, s)
				if err := s.segments.close(); err != nil {
					t.Fatal(err)
				}
				for what, line := range written {
					if !found[what] || (line != "" && !told[line]) {
						t.Fatalf("seed %d: a power cut before %s %s loses %s", seed, op.Kind,
							op.Name, what)
					}
				}
			}
			return nil
		})
		for _, s := range script(rng, 300) {
			if err := r.do(s); err != nil {
				t.Fatal(err)
			}
			for _, rec := range s.batch.Records {
				l := jsonl.RecordLine(rec)
				written[rec.Key+" "+l.Newest().String()] = ""
				if !rec.Version.IsZero() {
					written[rec.Key+" "+l.Newest().String()] = rec.Key + " " + rec.Version.String()
				}
			}
		}
		all, files = all+len(written), files+len(pastFiles(d))
	}
	t.Logf("%d states, %d versions, %d old files", states, all, files)
	if states < 1000 || files < 50 {
		t.Errorf("%d power cuts and %d old files show nothing", states, files)
	}
}

// overwrite writes a key again and again, with a compaction after each full segment.
func overwrite(t *testing.T, s *Store, times int) {
	t.Helper()
	for range times {
		r := record.Record{Key: "k", Value: make([]byte, 100),
			Version: record.Version{HLC: s.MaxVersion().HLC + 1}}
		full := s.active.number
		if err := s.Apply(store.Batch{Records: []record.Record{r}}); err != nil {
			t.Fatal(err)
		}
		if s.active.number != full {
			if err := s.Compact(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func mustOpen(t *testing.T, d disk.Disk, o Options) *Store {
	t.Helper()
	s, err := Open(d, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Files stay for the time that was asked for, and an hour. Then the store says since when the past is
// complete, also after a restart.
func TestOldFilesGoInTime(t *testing.T) {
	clock, d, o := newTestClock(), faulty.New(), small()
	o.Now, o.HistoryBytes = clock.now, 1<<30
	s := mustOpen(t, d, o)
	if since := s.Stats().PastSince; since.IsZero() || since.After(clock.Add(-o.History)) {
		t.Errorf("a new store has a past since %v, though it never lacked anything", since)
	}
	overwrite(t, s, 100)
	first := pastFiles(d)
	clock.Time = clock.Add(o.History + 59*time.Minute)
	overwrite(t, s, 100)
	if got := pastFiles(d); len(first) < 2 || !slices.Equal(got[:len(first)], first) {
		t.Fatalf("59 minutes after %v there are %q, want still %q", o.History, got, first)
	}
	clock.Time = clock.Add(2 * time.Minute)
	s.archive.Trim()
	last, _ := retention.ParseName(first[len(first)-1])
	if got := pastFiles(d); len(got) < 2 || got[0] <= last.Name {
		t.Errorf("two minutes later there are %q, want those after %s", got, last.Name)
	}
	again := mustOpen(t, d.PowerCut(faulty.KeepNone, nil), o)
	for _, s := range []*Store{s, again} {
		if got := s.Stats().PastSince; !got.Equal(last.Time) {
			t.Errorf("the past is complete since %v, want %v", got, last.Time)
		}
	}
}

func TestOldFilesKeepToTheirSize(t *testing.T) {
	d, o := faulty.New(), small()
	o.HistoryBytes = 3 * o.SegmentBytes
	s := mustOpen(t, d, o)
	for range 20 {
		overwrite(t, s, 30)
		size := bytesOfPast(d)
		if st := s.Stats(); st.PastBytes != size || st.PastBytes > o.HistoryBytes {
			t.Fatalf("old files have %d bytes, and Stats says %d, want the same, at most %d", size,
				st.PastBytes, o.HistoryBytes)
		}
	}
	if left := pastFiles(d); len(left) < 2 {
		t.Errorf("%q are left, want as many as there is room for", left)
	}
	o.History = 0
	none := mustOpen(t, d.Clone(), o)
	if st := none.Stats(); st.PastBytes != 0 || !st.PastSince.IsZero() {
		t.Errorf("without a history there are %+v", st)
	}
}

// A clock that goes back gives no file an earlier time than those before it.
func TestTimesOfFilesNeverGoBack(t *testing.T) {
	clock, d, o := newTestClock(), faulty.New(), small()
	o.Now = clock.now
	for range 5 {
		s, err := Open(d, o)
		if err != nil {
			t.Fatal(err)
		}
		before := pastFiles(d)
		made := s.active.made
		overwrite(t, s, 60)
		after := pastFiles(d)
		if (len(before) > 0 && after[len(after)-1] <= before[len(before)-1]) ||
			!s.active.made.After(made) {
			t.Fatalf("%q come after %q, and %v after %v", after, before, s.active.made, made)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		clock.Time = clock.Add(-time.Hour)
	}
}

// On a full disk, old files make room for everything that the store writes, the oldest first.
func TestThePastNeverCostsAWrite(t *testing.T) {
	tier.CI(t)
	for _, room := range []int{30 << 10, 40 << 10} {
		d, o := faulty.New(), small()
		o.HistoryBytes = 1 << 30
		refused := 0
		d.Before(func(op faulty.Op) error {
			size := map[string]bool{}
			used := 0
			for _, name := range d.Names() {
				text := d.Bytes(name)
				if id := string(text[:min(len(text), 300)]); !size[id] { // a file may have two
					size[id], used = true, used+len(text)
				}
			}
			if (op.Kind == "write" || op.Kind == "create") && used+op.Len > room {
				refused++
				return syscall.ENOSPC
			}
			return nil
		})
		s := mustOpen(t, d, o)
		overwrite(t, s, 1000) // fails if a write does
		if refused < 20 || len(pastFiles(d)) == 0 {
			t.Errorf("the disk was full %d times, and %q are left: this shows nothing", refused,
				pastFiles(d))
		}
		oldest, _ := retention.ParseName(pastFiles(d)[0])
		for _, s := range []*Store{s, mustOpen(t, d.Clone(), o)} {
			since := s.Stats().PastSince
			if since.After(oldest.Time) || oldest.Time.Sub(since) > time.Minute {
				t.Errorf("the past is complete since %v, and the first file is of %v", since,
					oldest.Time)
			}
		}
		d.Before(nil)
	}
}

// Without hard links there is no past, and all else goes on.
func TestFileSystemsWithoutLinksKeepNoPast(t *testing.T) {
	d, o := faulty.New(), small()
	var log bytes.Buffer
	o.Log = slog.New(slog.NewTextHandler(&log, nil))
	d.Before(func(op faulty.Op) error {
		if op.Kind == "link" {
			return &fs.PathError{Op: "link", Path: op.Name, Err: syscall.EPERM}
		}
		return nil
	})
	s := mustOpen(t, d, o)
	if !strings.Contains(log.String(), "no hard links") {
		t.Errorf("the log says %s", log.String())
	}
	overwrite(t, s, 200)
	st := s.Stats()
	if len(pastFiles(d)) > 0 || st.Segments > 5 ||
		!st.PastSince.After(s.segments.list()[0].made) {
		t.Errorf("%d segments, a past since %v, and %q", st.Segments, st.PastSince, pastFiles(d))
	}
}

// Old files give room back that other programs need.
func TestOldFilesLeaveRoomForOthers(t *testing.T) {
	tier.CI(t)
	d, o := faulty.New(), small()
	o.HistoryBytes = 1 << 30
	size, others, clock := 100<<10, 0, newTestClock()
	o.Now = clock.now
	o.HistoryRoom = func() int64 { return int64(size - others - used(d)) }
	s := mustOpen(t, d, o)
	for ; others < 80<<10; others += 5 << 10 {
		overwrite(t, s, 100)
		for range 2 { // the shortage has to last
			clock.Time = clock.Add(retention.TrimInterval)
			s.archive.Trim()
		}
		if free := size - others - used(d); free < 0 || len(pastFiles(d)) == 0 {
			t.Fatalf("others have %d of %d bytes, %d are free, and %d old files are left", others,
				size, free, len(pastFiles(d)))
		}
	}
}
