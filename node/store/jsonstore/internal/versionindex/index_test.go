package versionindex

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// randomEntry has one of some keys, a few of which are long.
func randomEntry(rng *rand.Rand, keys int) Entry {
	n := rng.IntN(keys)
	c := Entry{Off: rng.Uint32(), Length: rng.Uint32(),
		Key:     fmt.Sprint("app/", n/10, "/", n, strings.Repeat("k", n%20/19*5000)),
		Version: record.Version{HLC: rng.Uint64N(1000) + 1, Writer: rng.Uint64()}}
	switch rng.IntN(5) {
	case 0:
		c.NoValue = true
	case 1:
		c.Deleted = true
	case 2:
		c.Damaged = true
	default:
		c.Size, c.Expires = rng.IntN(1<<20), rng.Int64()
		c.Origin = record.Version{HLC: rng.Uint64(), Writer: rng.Uint64()}
	}
	if !c.NoValue && !c.Damaged && rng.IntN(3) == 0 {
		c.Lock = &record.Lock{Session: fmt.Sprint("s", n), Index: rng.Uint64(), Delete: rng.IntN(2) == 0}
		if rng.IntN(2) == 0 {
			c.Lock.Pending = record.Version{HLC: rng.Uint64(), Writer: rng.Uint64()}
		}
	}
	return c
}

// A counter counts how often somebody reads.
type counter struct {
	io.ReaderAt
	reads int
}

func (c *counter) ReadAt(p []byte, off int64) (int, error) {
	c.reads++
	return c.ReaderAt.ReadAt(p, off)
}

func searchIn(t *testing.T, all []Entry) (*Reader, *counter) {
	t.Helper()
	s := &Builder{}
	for i := range all {
		s.Add(&all[i])
	}
	text := s.Finish()
	in := &counter{ReaderAt: bytes.NewReader(text)}
	found, err := NewReader(in, int64(len(text)))
	if err != nil {
		t.Fatal(err)
	}
	return found, in
}

// An index has what was added, in order.
func TestIndexesKeepEntries(t *testing.T) {
	tier.CI(t)
	rng := rand.New(rand.NewPCG(1, 1))
	for _, n := range []int{0, 1, 2, 100, 20000} {
		all := make([]Entry, n)
		for i := range all {
			all[i] = randomEntry(rng, 1000)
		}
		s, _ := searchIn(t, all)
		slices.SortStableFunc(all, func(a, b Entry) int { return a.compare(&b) })
		i := 0
		err := s.Each(func(c *Entry) {
			if i >= n || !reflect.DeepEqual(*c, all[i]) {
				t.Fatalf("entry %d of %d is %.200v, want %.200v", i, n, *c, all[min(i, n-1)])
			}
			i++
		})
		if err != nil || i != n {
			t.Errorf("%d entries, %v, want %d", i, err, n)
		}
	}
}

func collect(q asof.Query) *Collector {
	c := &Collector{Query: q}
	c.StartFile(0, func(int) bool { return true })
	return c
}

func at(hlc int) record.Version { return record.Version{HLC: uint64(hlc), Writer: math.MaxUint64} }

// A search of an index has the same results as adding all entries in any order.
func TestIndexesAnswerLikeFiles(t *testing.T) {
	tier.CI(t)
	rng := rand.New(rand.NewPCG(2, 2))
	for range 10 {
		all, keys := make([]Entry, 1+rng.IntN(3000)), 1+rng.IntN(300)
		for i := range all {
			all[i] = randomEntry(rng, keys)
		}
		s, _ := searchIn(t, all)
		for range 20 {
			some := randomEntry(rng, keys)
			q := asof.Query{From: at(rng.IntN(1000)), Values: rng.IntN(2) == 0, Most: 1 + rng.IntN(300)}
			q.To = at(int(q.From.HLC) + rng.IntN(2)*rng.IntN(500))
			switch rng.IntN(4) {
			case 0:
				q.Key = some.Key
			case 1:
				q.Prefix = some.Key[:rng.IntN(len(some.Key))]
			case 2:
				q.After = asof.Place{Key: some.Key, Version: some.Version}
			}
			got := pages(t, q, func(a *Collector) error { return s.Search(t.Context(), a) })
			want := pages(t, q, func(a *Collector) error {
				for i := range all {
					a.Add(&all[i])
				}
				return nil
			})
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%+v has %d lines, want %d", q, len(got), len(want))
			}
		}
	}
}

// pages returns all lines that answer q. search fills one page.
func pages(t *testing.T, q asof.Query, search func(*Collector) error) (lines []asof.Line) {
	t.Helper()
	for {
		a := collect(q)
		if err := search(a); err != nil {
			t.Fatal(err)
		}
		for _, c := range a.Page() {
			lines = append(lines, c.Line)
		}
		if a.next == nil {
			return lines
		}
		q.After = *a.next
	}
}

// One key with very many versions costs a few reads, whatever the query is.
func TestIndexesSkipVersions(t *testing.T) {
	tier.CI(t)
	var all []Entry
	for i := range 100_000 {
		all = append(all, Entry{Key: "hot", Version: at(i + 1)})
	}
	for i := range 10 {
		all = append(all, Entry{Key: fmt.Sprint("key", i), Version: at(i + 1)})
	}
	s, in := searchIn(t, all)
	for _, q := range []asof.Query{{}, {Key: "hot"}, {Prefix: "key"},
		{After: asof.Place{Key: "hot", Version: at(60_000)}}} {
		q.From, q.To, q.Most = at(50_000), at(50_000), 100
		in.reads = 0
		a := collect(q)
		if err := s.Search(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		if n := len(a.Page()); in.reads > 15 || n == 0 {
			t.Errorf("%+v takes %d reads for %d lines", q, in.reads, n)
		}
	}
}

// FuzzIndex searches two blocks with any bytes, the second as the top one. That must end, with an
// error or without.
func FuzzIndex(f *testing.F) {
	rng := rand.New(rand.NewPCG(3, 3))
	for _, n := range []int{1, 2, 30} {
		s := &Builder{}
		for range n {
			c := randomEntry(rng, 19)
			s.Add(&c)
		}
		entries, _, above := s.appendBlocks(nil)
		top, _, _ := above.appendBlocks(nil)
		f.Add(entries[blockHeaderBytes:], top[blockHeaderBytes:], len(entries))
		f.Add(s.Finish(), []byte{}, 0)
	}
	f.Fuzz(func(t *testing.T, entries, top []byte, end int) {
		_, _ = NewReader(bytes.NewReader(entries), int64(len(entries)))
		text := append(make([]byte, blockHeaderBytes), entries...)
		sealBlock(text)
		second := len(text)
		text = append(append(text, make([]byte, blockHeaderBytes)...), top...)
		sealBlock(text[second:])
		text = appendFooter(text, end, second)
		s, err := NewReader(bytes.NewReader(text), int64(len(text)))
		if err != nil {
			return
		}
		_ = s.Each(func(*Entry) {})
		q := asof.Query{Prefix: "app/", From: at(500), To: at(500), Most: 10}
		_ = s.Search(t.Context(), collect(q))
	})
}

// A value is found though a ballot alone follows it, which it outlives, maybe in the next block.
func TestIndexesFindValuesBeforeBallots(t *testing.T) {
	for before := range 200 {
		var all []Entry
		for i := range before {
			all = append(all, Entry{Key: "a", Version: at(i + 1)})
		}
		all = append(all, Entry{NoValue: true, Key: "k", Version: at(7)},
			Entry{newest: at(7), Key: "k", Version: at(6)})
		s, _ := searchIn(t, all)
		a := collect(asof.Query{Key: "k", From: at(10), To: at(10), Most: 1})
		err := s.Search(t.Context(), a)
		if page := a.Page(); err != nil || len(page) != 1 {
			t.Fatalf("after %d entries: %+v, %v, want version 6", before, page, err)
		}
	}
}

// If the reservation counted, version 20 would come both before 30 and after the ballot 40.
func TestAReservationKeepsTheOrderOfLines(t *testing.T) {
	written := func(hlc uint64) record.Version { return record.Version{HLC: hlc, Writer: 1} }
	var all []Entry
	for _, rec := range []record.Record{
		{Key: "k", Version: written(20), Ballot: at(120)},
		{Key: "k", Version: written(30), Deleted: true},
		{Key: "k", Ballot: written(40)},
	} {
		EntriesOf(&jsonl.Piece{Record: rec, OK: true}, func(e *Entry) { all = append(all, *e) })
	}
	for i := range all {
		for j := range i {
			if all[j].compare(&all[i]) >= 0 {
				t.Errorf("%+v doesn't come before %+v", all[j], all[i])
			}
		}
	}
}

// Keys that have only a ballot are no lines. A small page doesn't sort them again and again.
func TestSmallPagesArePrunedSeldom(t *testing.T) {
	a, pruned := collect(asof.Query{From: at(9), To: at(9), Most: 1}), 0
	for i := range 3000 {
		a.Add(&Entry{NoValue: true, Key: fmt.Sprintf("k%04d", i), Version: at(1)})
		if a.pendingBytes == 0 {
			pruned++
		}
	}
	if pruned > 20 {
		t.Errorf("3000 entries were sorted %d times", pruned)
	}
}

func TestPruningKeepsTheCopyInTheLaterFile(t *testing.T) {
	c := &Collector{From: at(9), To: at(9), Most: 10}
	for _, file := range []int{1, 0} {
		c.StartFile(file, func(int) bool { return true })
		for _, key := range []string{"a", "b"} {
			c.Add(&Entry{Key: key, Version: at(1)})
		}
	}
	var files []int
	for _, e := range c.Page() {
		files = append(files, e.File)
	}
	if want := []int{1, 1}; !slices.Equal(files, want) {
		t.Errorf("the lines are from the files %v, want %v", files, want)
	}
}
