package jsonstore

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore/internal/retention"
)

// TestThePastIsRight compares what the files of a node tell of past moments with what was so.
// Meanwhile slots move away and come back, files get too old, the power fails, and a program runs
// that keeps no past. Past has to know this:
//
//   - The past is complete since a moment. Old files up to then don't count.
//   - Nor do files, for a slot, that were made before it was last dropped.
//   - A line with a ballot and no version means that there was no value.
func TestThePastIsRight(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	asked, wrong := 0, 0
	did := map[string]int{}
	seed := tier.Seed(t)
	for run := range uint64(20) {
		h := newHistorian(t, rand.New(rand.NewPCG(seed, run)))
		for range 2500 {
			did[h.step()]++
			if h.rng.IntN(20) == 0 {
				a, w := h.verify()
				asked, wrong = asked+a, wrong+w
			}
		}
		if err := h.store.Close(); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d questions, %d answers were wrong, after %v", asked, wrong, did)
	if asked < 10000 || did["return"] < 100 || did["program without history"] < 20 || did["power cut"] < 100 {
		t.Error("so little was tried that it shows nothing")
	}
}

// A historian runs the store of one node, and notes what was so. A minute passes with each step.
type historian struct {
	t       *testing.T
	rng     *rand.Rand
	disk    *faulty.Disk
	options Options
	store   *Store
	old     bool // the program that runs keeps no past
	off     bool // History is 0
	minute  int
	truth   map[string][]event
	held    map[int]*tenure
}

// An event is that a key got a value, "" if it was deleted.
type event struct {
	minute int
	value  string
}

// A tenure says since when the node has held a slot, until when, 0 if it still does, and when the
// records were dropped last.
type tenure struct {
	from, until int
	dropped     time.Time
}

func newHistorian(t *testing.T, rng *rand.Rand) *historian {
	h := &historian{t: t, rng: rng, disk: faulty.New(), options: small(),
		truth: map[string][]event{}, held: map[int]*tenure{}}
	h.options.Now = func() time.Time { return h.time(h.minute) }
	h.options.History, h.options.HistoryBytes = 5*time.Hour, 1<<30
	h.open()
	return h
}

func (h *historian) time(minute int) time.Time {
	return time.Date(2026, 12, 24, 0, minute, 0, 0, time.UTC)
}

// keys returns the keys that were ever written. They are sorted, so that a seed always gives the same run.
func (h *historian) keys() []string { return slices.Sorted(maps.Keys(h.truth)) }

// hidden are the files that a program without history knows: it leaves the others alone.
type hidden struct{ *faulty.Disk }

func (d hidden) List() ([]string, error) {
	names, err := d.Disk.List()
	return slices.DeleteFunc(names, func(name string) bool {
		return name == historyFile || strings.HasPrefix(name, pastPrefix) ||
			strings.HasPrefix(name, keysPrefix)
	}), err
}

func (d hidden) Remove(name string) error {
	if name == historyFile {
		return nil
	}
	return d.Disk.Remove(name)
}

func (h *historian) open() {
	o, d := h.options, disk.Disk(h.disk)
	if h.off {
		o.History = 0
	}
	if h.old {
		o.History, d = 0, hidden{h.disk}
	}
	var err error
	if h.store, err = Open(d, o); err != nil {
		h.t.Fatal(err)
	}
}

func (h *historian) apply(b store.Batch) {
	if err := h.store.Apply(b); err != nil {
		h.t.Fatal(err)
	}
}

func (h *historian) put(key string, e event) {
	h.apply(store.Batch{Records: []record.Record{{Key: key, Value: []byte(e.value),
		Deleted: e.value == "", Version: record.Version{HLC: uint64(e.minute), Writer: 9}}}})
}

// step does something, and returns what.
func (h *historian) step() string {
	h.minute++
	key := fmt.Sprint("hot", h.rng.IntN(3))
	if h.minute < 150 || h.rng.IntN(6) == 0 {
		key = fmt.Sprint("key", h.rng.IntN(100))
	}
	slot := hashring.SlotOf(key)
	if h.held[slot] == nil {
		h.held[slot] = &tenure{}
	}
	if did := h.move(slot, h.held[slot]); did != "" {
		return did
	}
	switch h.rng.IntN(40) {
	case 0, 1, 2, 3, 4, 5:
		return h.write(key, event{minute: h.minute})
	case 6, 7, 8, 9, 10, 11:
		return h.forget(slot, key)
	case 12, 13, 14, 15, 16:
		if err := h.store.Compact(h.t.Context()); err != nil {
			h.t.Fatal(err)
		}
		return "compact"
	case 17:
		return h.restart()
	}
	return h.write(key, event{h.minute, fmt.Sprint(h.minute, strings.Repeat("v", h.rng.IntN(80)))})
}

// move lets a slot go to other nodes, or come back.
func (h *historian) move(slot int, held *tenure) string {
	moves, returns := 100, 30
	if h.old { // which notes nothing of it
		moves, returns = 10, 3
	}
	switch {
	case held.until == 0 && h.minute > 300 && h.rng.IntN(moves) == 0:
		held.until = h.minute
		h.apply(dropBatch(slot, func(at time.Time) store.SlotState {
			if h.old {
				at = time.Time{}
			}
			held.dropped = at
			return stateWith(slot, store.Counts{Dropped: at})
		}))
		return "drop"
	case held.until > 0 && h.rng.IntN(returns) == 0:
		held.from, held.until = h.minute, 0
		for _, key := range h.keys() { // the others have values, and no tombstones any more
			events := h.truth[key]
			if last := events[len(events)-1]; hashring.SlotOf(key) == slot && last.value != "" {
				h.put(key, last)
			}
		}
		return "return"
	}
	return ""
}

// write stores something here, or only on other nodes.
func (h *historian) write(key string, e event) string {
	if h.held[hashring.SlotOf(key)].until == 0 {
		h.put(key, e)
	}
	h.truth[key] = append(h.truth[key], e)
	return "write"
}

// forget gives up tombstones. Of some, a ballot is left.
func (h *historian) forget(slot int, key string) string {
	if head, ok := h.store.Head(key); ok && head.Deleted && h.rng.IntN(3) == 0 {
		h.apply(store.Batch{Records: []record.Record{{Key: key,
			Ballot: record.Version{HLC: uint64(h.minute), Writer: 9}}}})
	}
	upTo := record.Version{HLC: uint64(h.minute), Writer: 1 << 60}
	if err := h.store.Forget(slot, upTo); err != nil {
		h.t.Fatal(err)
	}
	return "forget"
}

// restart starts the same program again, maybe after a power cut, or one of another age.
func (h *historian) restart() string {
	did := "power cut"
	if h.rng.IntN(3) > 0 {
		if err := h.store.segments.close(); err != nil { // as if killed
			h.t.Fatal(err)
		}
		h.disk = h.disk.PowerCut(faulty.KeepTorn, h.rng)
	} else {
		did = "restart"
		if err := h.store.Close(); err != nil {
			h.t.Fatal(err)
		}
	}
	switch {
	case h.old:
		h.old, h.options.HistoryBegan = false, h.time(h.minute) // as package datadir finds out
	case h.off:
		h.off = false
	case h.rng.IntN(10) == 0:
		h.old, did = true, "program without history"
	case h.rng.IntN(10) == 0:
		h.off, did = true, "history off"
	}
	h.open()
	return did
}

// verify asks what some keys were, and returns how often, and how many answers were wrong.
func (h *historian) verify() (asked, wrong int) {
	since := h.store.Stats().PastSince
	if h.old || since.IsZero() {
		return 0, 0
	}
	h.damageIndexes()
	for _, q := range []asof.Query{{}, {Prefix: "key1"}, {Key: "key7"}, {Key: "hot0"}, {Key: "hot1"}, {Key: "hot2"},
		{Key: "key"}} {
		from := h.minute - h.rng.IntN(min(h.minute, 400))
		held := h.held[hashring.SlotOf(q.Key)]
		if hasReturned := held != nil && held.from > 0; hasReturned && h.rng.IntN(2) == 0 {
			from = held.from // the record that came back may repeat one from before the drop
		}
		to := from + h.rng.IntN(2)*h.rng.IntN(h.minute-from+1)
		q.From, q.To = at(from), at(to)
		q.Values, q.Most = h.rng.IntN(2) == 0, 1+h.rng.IntN(1+h.rng.IntN(200))
		lines := h.read(q)
		for _, key := range h.keys() {
			events, held := h.truth[key], h.held[hashring.SlotOf(key)]
			if h.time(from).Before(since) || from < held.from || held.until > 0 {
				continue // only a replica speaks, and not for the time before
			}
			if (q.Key != "" && q.Key != key) || !strings.HasPrefix(key, q.Prefix) {
				events = nil
			}
			asked++
			at := from + h.rng.IntN(to-from+1)
			got, want := newestAt(lines[key], at), newestAt(events, at)
			if !q.Values {
				want = strings.Repeat("?", len(want))
			}
			if got != want {
				if wrong++; wrong < 3 {
					h.t.Errorf("minute %d, complete since %v, held %+v: %s was %.9q at %d, "+
						"want %.9q of %+v", h.minute, since, *held, key, got, at, want, q)
				}
			}
		}
	}
	return asked, wrong
}

func at(minute int) record.Version {
	return record.Version{HLC: uint64(minute), Writer: math.MaxUint64}
}

// damageIndexes takes away what the store can make again.
func (h *historian) damageIndexes() {
	for _, src := range h.store.sources() { // the names of the indexes are random, and so is their order
		name := retention.IndexName(src.ident)
		size := int64(len(h.disk.Bytes(name)))
		if size == 0 {
			continue
		}
		switch h.rng.IntN(60) {
		case 0:
			_ = h.disk.Drop(name)
		case 1:
			h.disk.Flip(name, h.rng.Int64N(size), 4)
		}
	}
	if h.rng.IntN(10) == 0 {
		h.store.segments.list()[0].memIndex.releaseIfIdle()
		h.store.active.memIndex.releaseIfIdle()
	}
}

// read returns what the store tells of each key, page by page.
func (h *historian) read(q asof.Query) map[string][]event {
	found := map[string][]event{}
	counts := func(slot int) (c store.Counts) {
		if held := h.held[slot]; held != nil {
			c.Dropped = held.dropped
		}
		return c
	}
	for {
		lines, next, err := h.store.Past(h.t.Context(), q, counts)
		if err != nil || len(lines) > q.Most || (len(lines) == 0 && next != nil) {
			h.t.Fatalf("Past(%+v) = %d lines, %v, %v", q, len(lines), next, err)
		}
		for _, l := range lines {
			value := string(l.Value)
			if !q.Values {
				value = strings.Repeat("?", l.Size)
			}
			found[l.Key] = append(found[l.Key], event{int(l.Version.HLC), value})
		}
		if next == nil {
			return found
		}
		q.After = *next
	}
}

func newestAt(events []event, minute int) string {
	var newest event
	for _, e := range events {
		if e.minute <= minute && e.minute >= newest.minute {
			newest = e
		}
	}
	return newest.value
}
