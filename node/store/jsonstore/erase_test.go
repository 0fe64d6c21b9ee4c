package jsonstore

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
)

const day = 24 * time.Hour

// A quietStore runs with its background work in a synctest bubble, and gets few writes.
type quietStore struct {
	*Store
	t            *testing.T
	files        *faulty.Disk
	restartEvery time.Duration // how often it crashes while time passes; 0 for never
}

// newQuietStore returns a store whose 100 keys fill several segments, and that has no garbage.
func newQuietStore(t *testing.T, change func(*Options)) *quietStore {
	q, o := &quietStore{t: t, files: faulty.New()}, small()
	o.Manual, o.SegmentBytes, o.HistoryBytes = false, 8<<10, 1<<30
	change(&o)
	q.open(o)
	t.Cleanup(func() { q.background.stop() })
	for i := range 100 {
		q.put(fmt.Sprint("key", i), fmt.Sprintf("value of key%d%100s", i, ""))
	}
	return q
}

func (q *quietStore) open(o Options) {
	q.t.Helper()
	var err error
	if q.Store, err = Open(q.files, o); err != nil {
		q.t.Fatal(err)
	}
}

// crash cuts the power, and opens the store again.
func (q *quietStore) crash(o Options) {
	q.t.Helper()
	q.background.stop()
	q.files = q.files.PowerCut(faulty.KeepNone, nil)
	q.open(o)
}

func (q *quietStore) pass(d time.Duration) {
	q.t.Helper()
	for ; q.restartEvery > 0 && d > q.restartEvery; d -= q.restartEvery {
		time.Sleep(q.restartEvery) // fake time
		q.crash(q.options)
	}
	time.Sleep(d)
	synctest.Wait()
}

func (q *quietStore) apply(b store.Batch) {
	q.t.Helper()
	if err := q.Apply(b); err != nil {
		q.t.Fatal(err)
	}
}

// put stores a value, or a tombstone if it is empty.
func (q *quietStore) put(key, value string) {
	q.t.Helper()
	time.Sleep(time.Millisecond) // fake time: no two writes have the same version
	q.apply(store.Batch{Records: []record.Record{{Key: key, Version: record.At(time.Now()),
		Value: []byte(value), Deleted: value == ""}}})
}

// wantHistory checks that a point-in-time read finds the value that a key had then.
func (q *quietStore) wantHistory(key string, then time.Time, value string) {
	q.t.Helper()
	query := asof.Query{Key: key, From: record.At(then), To: record.At(then), Values: true, Most: 1}
	lines, _, err := q.Past(q.t.Context(), query, func(int) store.Counts { return store.Counts{} })
	if since := q.Stats().PastSince; err != nil || len(lines) != 1 || since.After(then) ||
		!bytes.HasPrefix(lines[0].Value, []byte(value)) {
		q.t.Errorf("%s at %v: %v, %v, with history since %v, want %q", key, then, lines, err, since, value)
	}
}

// filesWith returns the names of all files that have a text.
func filesWith(d *faulty.Disk, text string) []string {
	return slices.DeleteFunc(d.Names(), func(name string) bool {
		return !bytes.Contains(d.Bytes(name), []byte(text))
	})
}

func (q *quietStore) wantErased(values ...string) {
	q.t.Helper()
	for _, value := range values {
		if names := filesWith(q.files, value); len(names) > 0 {
			q.t.Errorf("%q is still in %q", value, names)
		}
	}
}

// countWrites counts the bytes that are written from now on to files whose names have a prefix.
func (q *quietStore) countWrites(prefix string) *atomic.Int64 {
	var written atomic.Int64
	q.files.Before(func(op faulty.Op) error {
		if op.Kind == "write" && strings.HasPrefix(op.Name, prefix) {
			written.Add(int64(op.Len))
		}
		return nil
	})
	return &written
}

func TestOldValuesAreErasedByTheDeadline(t *testing.T) {
	tier.CI(t)
	for _, c := range []struct{ history, restartEvery time.Duration }{
		{0, 0}, {time.Hour, 0}, {7 * day, 0},
		{0, 3 * time.Hour}, {time.Hour, 9 * time.Minute}, {7 * day, 11 * time.Hour},
	} {
		t.Run(fmt.Sprintf("history=%v,restarts=%v", c.history, c.restartEvery), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testErasure(t, c.history, c.restartEvery) })
		})
	}
}

func testErasure(t *testing.T, history, restartEvery time.Duration) {
	q := newQuietStore(t, func(o *Options) { o.History = history })
	q.restartEvery = restartEvery
	if history > 0 {
		old := store.OldLine{Key: "copied", Version: record.At(time.Now().Add(-time.Minute)),
			Value: []byte("backfilled"), Until: time.Now()}
		_, err := q.KeepPast(t.Context(), time.Now().Add(-history),
			func(yield func(store.OldLine, error) bool) { yield(old, nil) })
		if err != nil {
			t.Fatal(err)
		}
	}
	q.files.Put("segment-00000001.jsonl.tmp", []byte("left by a crash"))
	q.crash(q.options)
	q.apply(store.Batch{Drop: []int{hashring.SlotOf("key70")}})
	q.put("recent", "in the active segment")
	before := time.Now()
	q.put("recent", "")
	q.put("key1", "")
	q.put("key40", "overwritten")
	if err := q.Forget(hashring.SlotOf("key1"), q.MaxVersion()); err != nil {
		t.Fatal(err)
	}
	values := []string{"in the active segment", "value of key1 ", "value of key40 ", "value of key70 "}
	for _, value := range values {
		if len(filesWith(q.files, value)) == 0 {
			t.Fatalf("%q is in no file from the start, so the test shows nothing", value)
		}
	}

	if q.pass(history); history > 0 {
		q.wantHistory("recent", before, values[0])
		q.wantHistory("key1", before, values[1])
		q.wantHistory("key40", before, values[2])
	}
	q.pass(max(history, day))
	q.wantErased(append(values, "backfilled", "left by a crash")...)

	q.crash(q.options)
	for key, want := range map[string]string{"key1": "", "key70": "", "key40": "overwritten", "key2": "value"} {
		if r, _, err := q.Get(key); err != nil || r.Exists() != (want != "") ||
			!bytes.HasPrefix(r.Value, []byte(want)) {
			t.Errorf("Get(%q) = %q, %v, want %q", key, r.Value, err, want)
		}
	}
}

// Obsolete tombstones, ballots and states of slots hold no value.
func TestAStoreWithNothingToEraseRewritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQuietStore(t, func(o *Options) { o.History = time.Hour })
		for i := range uint64(2) {
			q.put("gone", "")
			q.apply(store.Batch{Records: []record.Record{{Key: "promised", Ballot: record.Version{HLC: 1 + i}}},
				Slots: []store.SlotState{{Slot: 1, State: fmt.Append(nil, i)}}})
		}
		q.put("key1", "")
		q.pass(2 * day)
		q.wantErased("value of key1 ")
		for range 2 {
			q.put("gone", "")
		}
		q.crash(q.options)
		written := q.countWrites("")
		if q.pass(3 * day); written.Load() > 0 {
			t.Errorf("%d bytes were written, want none", written.Load())
		}
	})
}

// Keys of all segments are deleted all the time. History has room for their values, but not for the segments.
func TestErasureCopiesLittleAndEvictsNoHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQuietStore(t, func(o *Options) { o.History, o.HistoryBytes = 2*day, 24<<10 })
		size, began, written := q.Stats().DiskBytes, time.Now(), q.countWrites("segment-")
		for i := range 24 {
			q.put(fmt.Sprint("key", i*37%100), "")
			q.pass(2 * time.Hour)
		}
		q.pass(time.Hour)
		if n := written.Load(); n < size || n > 2*size {
			t.Errorf("%d bytes of segments were written in two intervals, want one to two times %d", n, size)
		}
		q.wantHistory("key0", began, "value of key0 ")
	})
}

func TestAWrongClockErasesNoHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQuietStore(t, func(*Options) {})
		before := time.Now()
		q.put("key1", "")
		q.pass(4 * day) // the value has moved to a retained file
		q.put("key2", "")
		right, wrong, retained := q.options, q.options, pastFiles(q.files)
		wrong.Now = func() time.Time { return time.Now().AddDate(1, 0, 0) }
		q.crash(wrong)
		q.pass(day)
		if now := pastFiles(q.files); len(retained) == 0 || !slices.Equal(now, retained) {
			t.Errorf("with a clock a year ahead, the retained files are %q, want still %q", now, retained)
		}
		q.crash(right)
		q.pass(2 * day)
		q.wantHistory("key1", before, "value of key1 ")
		q.pass(11 * day)
		q.wantErased("value of key1 ", "value of key2 ")
	})
}

func TestErasureWaitsWhileTheClockIsInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checked atomic.Bool
		q := newQuietStore(t, func(o *Options) {
			o.History, o.ClockInDoubt = day, func() bool { return !checked.Load() }
		})
		q.put("key1", "")
		q.pass(day)
		q.crash(q.options)
		if q.pass(time.Second); len(pastFiles(q.files)) > 0 {
			t.Errorf("%q were dated by a clock in doubt", pastFiles(q.files))
		}
		checked.Store(true)
		if q.pass(time.Minute); len(pastFiles(q.files)) == 0 {
			t.Error("nothing was erased in the minute after the clock was checked")
		}
	})
}

// dueStore returns a runner whose sealed and active segments have a few old values, and are due.
func dueStore(t *testing.T) (*runner, *faulty.Disk) {
	t.Helper()
	clock, d := newTestClock(), faulty.New()
	o := small()
	o.Now, o.HistoryBytes = clock.now, 1<<30
	r := newRunner(d, o)
	for i, key := range []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 0, 9, 19} {
		rec := record.Record{Key: scriptKey(key), Version: record.Version{HLC: uint64(i + 1)}}
		if rec.Deleted = i >= 20; !rec.Deleted {
			rec.Value = fmt.Appendf(nil, "value %d%130s", key, "")
		}
		if err := r.do(step{batch: store.Batch{Records: []record.Record{rec}}}); err != nil {
			t.Fatal(err)
		}
	}
	clock.Time = clock.Add(r.store.eraseInterval() + time.Minute)
	return r, d
}

// wantErasureToEnd opens what is left of an erasure. It must have all history, and none of the old values
// once their retention has passed.
func wantErasureToEnd(t *testing.T, d *faulty.Disk, o Options, history map[string]bool, why string) {
	t.Helper()
	clock := &testClock{o.Now()}
	o.Now = clock.now
	s, err := Open(d, o)
	if err != nil {
		t.Fatalf("%s: %v", why, err)
	}
	for range 2 {
		if told := tellsOf(t, s); len(told) != len(history) {
			t.Fatalf("%s: history has %d versions, want %d", why, len(told), len(history))
		}
		if err := s.Compact(t.Context()); err != nil {
			t.Fatalf("%s: %v", why, err)
		}
	}
	clock.Time = clock.Add(o.History + 2*time.Hour)
	s.archive.Trim()
	for _, value := range []string{"value 0 ", "value 9 ", "value 19 "} {
		if names := filesWith(d, value); len(names) > 0 {
			t.Fatalf("%s: %q is still in %q", why, value, names)
		}
	}
}

func TestErasureSurvivesPowerCutAtEveryOperation(t *testing.T) {
	tier.CI(t)
	r, d := dueStore(t)
	rng, history, states := rand.New(rand.NewPCG(1, 8)), tellsOf(t, r.store), 0
	d.Before(func(op faulty.Op) error {
		if !op.Changes() {
			return nil
		}
		for _, keep := range []faulty.Keep{faulty.KeepNone, faulty.KeepHalf, faulty.KeepAll, faulty.KeepTorn} {
			why := fmt.Sprintf("power cut before operation %d (%s %s), keep %d", op.N, op.Kind, op.Name, keep)
			cut := d.PowerCut(keep, rng)
			verifyHeld(t, cut.Clone(), r.options, r.possible(), why)
			wantErasureToEnd(t, cut, r.options, history, why)
			states++
		}
		return nil
	})
	if err := r.do(step{do: "compact"}); err != nil {
		t.Fatal(err)
	}
	if states < 200 {
		t.Errorf("only %d states were tried, want at least 200", states)
	}
}

// If an extract can't be written, the whole segment is retained. After any other refusal erasure is retried.
func TestErasureSurvivesRefusedCalls(t *testing.T) {
	for n := 1; ; n++ {
		r, d := dueStore(t)
		history := tellsOf(t, r.store)
		fault := &nth{n: n, times: 1, kinds: "create write rename sync syncdir", err: syscall.EIO}
		d.Before(fault.before)
		err := r.do(step{do: "compact"})
		if fault.seen < n {
			return
		}
		why := fmt.Sprintf("call %d fails, with %v", n, err)
		verifyHeld(t, d.Clone(), r.options, r.possible(), why)
		if d.Bytes(historyFile) != nil { // a manifest that can't be written is given up
			wantErasureToEnd(t, d.Clone(), r.options, history, why)
		}
	}
}

// A bad sector keeps the old values of its own segment, and of no other.
func TestASegmentThatCannotBeReadHoldsUpNoOther(t *testing.T) {
	for name, deleted := range map[string]int{"mostly live": 1, "mostly garbage": 25} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := newQuietStore(t, func(o *Options) { o.History = time.Hour })
				q.pass(time.Hour)
				q.files.Before(func(op faulty.Op) error {
					if op.Kind == "read" && op.Name == segmentName(1) {
						return syscall.EIO
					}
					return nil
				})
				for i := range deleted {
					q.put(fmt.Sprint("key", i), "")
				}
				q.put("key70", "")
				q.pass(day)
				q.wantErased("value of key70 ")
				q.files.Before(nil)
				q.pass(3 * time.Hour)
				q.wantErased("value of key0 ")
			})
		})
	}
}
