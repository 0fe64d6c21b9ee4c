package jsonstore

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/retention"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// A datedStore is a store whose versions are times.
type datedStore struct {
	*Store
	t       *testing.T
	files   *faulty.Disk
	now     time.Time     // the true time
	skew    time.Duration // how far the store's clock is ahead of it
	counts  store.Counts
	written map[string][]record.Record
}

func newDatedStore(t *testing.T) *datedStore {
	d := &datedStore{t: t, files: faulty.New(), now: time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC),
		written: map[string][]record.Record{}}
	d.restart()
	return d
}

func (d *datedStore) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *datedStore) restart() {
	if d.Store != nil {
		d.check(d.Close())
	}
	o := small()
	o.History, o.HistoryBytes = 1000*time.Hour, 1<<30
	o.Now = func() time.Time { return d.now.Add(d.skew) }
	d.Store = mustOpen(d.t, d.files, o)
}

// write stores a value from a clock that is ahead by some time. An empty one is a deletion, which is collected at once.
func (d *datedStore) write(key, value string, ahead time.Duration) {
	r := record.Record{Key: key, Value: []byte(value), Deleted: value == "",
		Version: record.Version{HLC: record.At(d.now.Add(ahead)).HLC, Writer: 9}}
	if before := d.written[key]; before != nil {
		r.Version.HLC = max(r.Version.HLC, before[len(before)-1].Version.HLC+1)
	}
	d.written[key] = append(d.written[key], r)
	mustApply(d.t, d.Store, r)
	if r.Deleted {
		d.check(d.Forget(hashring.SlotOf(key), r.Version))
	}
}

var tokenValue = strings.Repeat("v", 250)

// churn creates ten tokens an hour, and deletes each an hour later.
func (d *datedStore) churn(hours int) {
	for i := range 10 * hours {
		d.now = d.now.Add(6 * time.Minute)
		d.write(fmt.Sprint("token/", i), tokenValue, 0)
		d.write(fmt.Sprint("token/", i-10), "", 0)
		if i%10 == 9 {
			mustCompact(d.t, d.Store)
		}
	}
}

func (d *datedStore) countsOf(int) store.Counts { return d.counts }

func (d *datedStore) read(q asof.Query) (all []asof.Line) {
	d.t.Helper()
	for {
		lines, next, err := d.Past(d.t.Context(), q, d.countsOf)
		d.check(err)
		all = append(all, lines...)
		if next == nil {
			return all
		}
		q.After = *next
	}
}

// readInFull answers a query from every line of every file, without indexes.
func (d *datedStore) readInFull(q asof.Query) (lines []asof.Line) {
	q.Most = 1 << 20
	c, sources := &versionindex.Collector{Query: q}, d.sources()
	for i, src := range sources {
		c.StartFile(i, func(int) bool { return src.validFor(d.counts) })
		d.check(d.scan(d.t.Context(), src, 0, c.Add))
	}
	page := c.Page()
	d.check(d.readValues(d.t.Context(), c, sources, page))
	for _, e := range page {
		if !q.HasKeys() || slices.Contains(q.Keys(), e.Key) {
			lines = append(lines, e.Line)
		}
	}
	return lines
}

// meaningOf describes an answer without what is optional: collected tombstones at From, and keys that a filter omits.
func meaningOf(q asof.Query, lines []asof.Line) (text []string) {
	changed := map[string]bool{}
	for _, l := range lines {
		changed[l.Key] = l.Version.After(q.From)
	}
	for _, l := range lines {
		isAbsent := l.Deleted && !l.Version.After(q.From)
		if !isAbsent && (q.Filter == "" || changed[l.Key]) {
			text = append(text, fmt.Sprintf("%s %v %d %.8q %t\n", l.Key, l.Version, l.Size, l.Value, l.Damaged))
		}
	}
	return text
}

// backfill copies the superseded lines as other replicas may have them: with writes that this node has missed, and
// without some deletions that it has.
func (d *datedStore) backfill(rng *rand.Rand, since time.Time) {
	made, err := d.KeepPast(d.t.Context(), since, func(yield func(store.OldLine, error) bool) {
		for _, key := range slices.Sorted(maps.Keys(d.written)) {
			all := d.written[key]
			for i, r := range all[:len(all)-1] {
				r.Version.Writer += rng.Uint64N(2)
				yield(store.OldLine{Until: all[i+1].Version.Time(),
					Key: key, Version: r.Version, Deleted: r.Deleted, Value: r.Value}, nil)
			}
		}
	})
	d.check(err)
	d.counts.Copied, d.counts.CopiedEarlier = made, d.counts.Copied
}

// thinAny rewrites some retained file and its neighbors, without its large values that were replaced.
func (d *datedStore) thinAny(rng *rand.Rand) (dropped int64) {
	files := d.retainedSources()
	if len(files) == 0 {
		return 0
	}
	src, drop := files[rng.IntN(len(files))], map[uint32]bool{}
	d.check(d.scan(d.t.Context(), src, 0, func(e *versionindex.Entry) {
		h, _ := d.Head(e.Key)
		drop[e.Off] = e.Size > 400 && h.Version != e.Version
	}))
	dropped, err := d.rewrite(d.t.Context(), d.archive.Mergeable(src.retained, func(retention.File) bool { return true }), dropAt(drop))
	d.check(err)
	return dropped
}

func TestSkippingFilesChangesNoAnswer(t *testing.T) {
	tier.CI(t)
	var asked, skipping int
	var dropped int64
	for seed := range uint64(12) {
		rng, d := rand.New(rand.NewPCG(seed, 1)), newDatedStore(t)
		began := d.now
		wrongBy := func() time.Duration { return time.Duration(rng.IntN(25)-12) * time.Hour }
		for step := range 400 {
			d.now = d.now.Add(10 * time.Minute)
			key, value := fmt.Sprint("k", rng.IntN(1+rng.IntN(30))), fmt.Sprint(step, strings.Repeat("v", rng.IntN(4)/3*500))
			switch n := rng.IntN(100); {
			case n < 1:
				d.backfill(rng, began)
			case n < 2:
				d.restart()
			case n < 4 && seed%2 == 1:
				d.skew = wrongBy()
			case n < 7 && seed%4 > 1:
				d.write(key, value, wrongBy())
			case n < 11:
				dropped += d.thinAny(rng)
			case n < 30:
				mustCompact(t, d.Store)
			case n < 50:
				d.write(key, "", 0)
			default:
				d.write(key, value, 0)
			}
			if step%3 > 0 {
				continue
			}
			from := d.now.Add(-time.Duration(rng.Int64N(int64(d.now.Sub(began)))))
			q := asof.Query{From: record.At(from), To: record.At(from), Values: true, Most: 5 + rng.IntN(100)}
			switch rng.IntN(6) {
			case 0:
				q.Key = key
			case 1:
				q.To = record.At(from.Add(5 * time.Hour))
			case 2:
				q.To, q.Filter = asof.Never, asof.Changed
			case 3:
				q.SetKeys([]string{"k1", "k12", "k5"})
			}
			if got, want := meaningOf(q, d.read(q)), meaningOf(q, d.readInFull(q)); !slices.Equal(got, want) {
				t.Fatalf("seed %d, step %d: from %v, got\n%s, want\n%s", seed, step, q.From, got, want)
			}
			asked++
			skipping += min(1, d.countEnded(d.sources(), q.From))
		}
	}
	if skipping < asked/3 || dropped == 0 {
		t.Errorf("only %d of %d queries skipped files, and %d bytes were dropped", skipping, asked, dropped)
	}
}

func TestAReadOpensOnlyTheFilesOfItsSpan(t *testing.T) {
	d := newDatedStore(t)
	d.churn(100)
	d.restart()
	ago := func(age time.Duration) record.Version { return record.At(d.now.Add(-age)) }
	recently, earlier := ago(10*time.Minute), ago(50*time.Hour)
	for name, q := range map[string]asof.Query{
		"backup":         {From: ago(0), To: ago(0)},
		"recent key":     {Key: "token/995", From: recently, To: recently},
		"recent changes": {From: recently, To: asof.Never, Filter: asof.Changed},
		"recent log":     {Key: "token/995", From: recently, To: asof.Never},
		"old key":        {Key: "token/495", From: earlier, To: earlier},
		"old export":     {From: earlier, To: earlier},
		"backfill":       {From: earlier, To: earlier, Filter: asof.Replaced},
	} {
		q.Values, q.Most = true, 1000
		d.read(q) // the first read after a start learns the versions of the files
		opened := map[string]bool{}
		d.files.Before(func(op faulty.Op) error {
			if op.Kind == "open" {
				opened[op.Name] = true
			}
			return nil
		})
		lines := d.read(q)
		d.files.Before(nil)
		if files := len(d.sources()); len(opened) > 15 || len(lines) == 0 || len(lines) > len(d.written)/10 || files < 100 {
			t.Errorf("%s: opened %d of %d files, for %d lines", name, len(opened), files, len(lines))
		}
	}
}

func TestAReadSkipsTheBlocksAfterItsTime(t *testing.T) {
	tier.CI(t)
	d := newDatedStore(t)
	var records []record.Record
	for i := range 30_000 {
		r := record.Record{Key: nthScatteredKey(i), Version: at(9)}
		if i%10_000 == 9000 {
			r.Version = at(5)
		}
		records = append(records, r)
	}
	mustApply(t, d.Store, records...)
	d.write("seals the segment", "v", 0)
	mustCompact(t, d.Store)
	reads := 0
	d.files.Before(func(op faulty.Op) error {
		if op.Kind == "read" {
			reads++
		}
		return nil
	})
	if lines := d.read(asof.Query{From: at(5), To: at(5), Most: 10}); len(lines) != 3 || reads > 30 {
		t.Errorf("got %d lines with %d reads, want 3 with at most 30", len(lines), reads)
	}
}

func TestUnreadableHistory(t *testing.T) {
	const fails, whole, damaged, shortened = "fails", "whole", "damaged", "shortened"
	for _, tt := range []struct {
		op, prefix string
		err        error // nil cuts the files short
		unindexed  bool
		want       string
	}{
		{"open", keysPrefix, syscall.EMFILE, false, fails},
		{"read", keysPrefix, syscall.ENOMEM, false, fails},
		{"open", pastPrefix, syscall.EMFILE, false, fails},
		{"read", pastPrefix, syscall.ENOMEM, false, fails},
		{"read", pastPrefix, syscall.ENOMEM, true, fails},
		{"open", keysPrefix, syscall.EIO, false, whole},
		{"read", keysPrefix, syscall.EIO, false, whole},
		{"cut", keysPrefix, nil, false, whole},
		{"read", pastPrefix, syscall.EIO, false, damaged},
		{"cut", pastPrefix, nil, false, damaged},
		{"open", pastPrefix, syscall.EIO, false, fails},
		{"read", pastPrefix, syscall.EIO, true, fails},
		{"cut", pastPrefix, nil, true, shortened},
	} {
		d := newDatedStore(t)
		d.churn(5)
		if tt.unindexed {
			for _, src := range d.sources() {
				d.archive.RemoveIndex(src.ident)
			}
		}
		names, since := d.files.Names(), d.Stats().PastSince
		for _, name := range names {
			if tt.err == nil && strings.HasPrefix(name, tt.prefix) {
				d.files.Put(name, d.files.Bytes(name)[:10])
			}
		}
		d.files.Before(func(op faulty.Op) error {
			if op.Kind == tt.op && strings.HasPrefix(op.Name, tt.prefix) {
				return tt.err
			}
			return nil
		})
		lines, _, err := d.Past(t.Context(), asof.Query{Key: "token/1", To: asof.Never, Values: true, Most: 9}, d.countsOf)
		if err != nil {
			clear(d.census)
			d.check(d.updateCensus(t.Context()))
		}
		got := ""
		switch {
		case d.Stats().PastSince.After(since):
			got = shortened
		case err != nil && errors.Is(err, tt.err) && slices.Equal(d.files.Names(), names):
			got = fails
		case len(lines) == 2 && lines[0].Damaged:
			got = damaged
		case len(lines) == 2 && string(lines[0].Value) == tokenValue:
			got = whole
		}
		if got != tt.want {
			t.Errorf("%+v: got %q: %v, %v", tt, got, lines, err)
		}
	}
}

func TestAnEndedFileStillDeletesABackfilledValue(t *testing.T) {
	d := newDatedStore(t)
	began := d.now
	d.churn(10)
	first := d.written["token/1"][0]
	made, err := d.KeepPast(t.Context(), began, func(yield func(store.OldLine, error) bool) {
		yield(store.OldLine{Key: first.Key, Version: first.Version, Value: first.Value}, nil)
	})
	d.check(err)
	d.counts.Copied = made
	lines := d.read(asof.Query{Key: first.Key, From: record.At(d.now), To: record.At(d.now), Most: 1})
	if len(lines) != 1 || !lines[0].Deleted {
		t.Errorf("got %+v, want the tombstone", lines)
	}
}

// A large undo reads the past beside its own writes, which fill segments faster than these get an index.
func TestAReadSkipsNewSegmentsWithoutAnIndex(t *testing.T) {
	v := func(n uint64) record.Version { return record.Version{HLC: n, Writer: 9} }
	for name, c := range map[string]struct {
		last      record.Record
		isSkipped bool
	}{
		"later versions":     {record.Record{Key: "k", Version: v(20)}, true},
		"a later promise":    {record.Record{Key: "other", Ballot: v(20)}, true},
		"an earlier version": {record.Record{Key: "k", Version: v(7)}, false},
		"an earlier origin":  {record.Record{Key: "k", Version: v(20), Origin: v(7)}, false},
		"an earlier promise": {record.Record{Key: "other", Ballot: v(7)}, false},
	} {
		d := faulty.New()
		s := mustOpen(t, d, small())
		mustApply(t, s, record.Record{Key: "k", Version: v(5), Value: make([]byte, s.options.SegmentBytes)})
		mustApply(t, s, record.Record{Key: "later", Version: v(11)})
		mustApply(t, s, c.last)
		isSkipped, active := true, s.active.name()
		d.Before(func(op faulty.Op) error {
			isSkipped = isSkipped && (op.Kind != "read" || op.Name != active)
			return nil
		})
		q := asof.Query{From: at(10), To: at(10), Most: 10}
		lines, _, err := s.Past(t.Context(), q, func(int) store.Counts { return store.Counts{} })
		want := v(5)
		if c.last.Key == "k" && !c.isSkipped {
			want = v(7)
		}
		if err != nil || len(lines) != 1 || lines[0].Version != want || isSkipped != c.isSkipped {
			t.Errorf("%s: got %+v, %v, want version %v. The segment was skipped: %v", name, lines, err, want, isSkipped)
		}
	}
}

// After a restart, nobody knows the versions of the lines that the active segment has already.
func TestAReadSearchesTheSegmentOfAnEarlierProcess(t *testing.T) {
	d := faulty.New()
	s := mustOpen(t, d, small())
	mustApply(t, s, record.Record{Key: "k", Version: at(5)})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, d, small())
	mustApply(t, s, record.Record{Key: "k", Version: at(100)})
	if got := pastOfK(t, s); got != "5" {
		t.Errorf("k had the versions %q, want 5", got)
	}
}
