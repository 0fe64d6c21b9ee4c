package jsonstore

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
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

func unlimitedHistory(o *Options, _ *faulty.Disk) { o.HistoryBytes = 1 << 30 }

func (b *busyStore) apply(batch store.Batch) {
	b.t.Helper()
	if err := b.Apply(batch); err != nil {
		b.t.Fatal(err)
	}
}

// writePromised stores values of one key, each followed by a promise and the state of a slot. It seals them, and
// doesn't compact.
func (b *busyStore) writePromised(n, size int) {
	for i := range n {
		b.clock.Time = b.clock.Add(time.Second)
		r := record.Record{Key: "k", Version: record.At(b.clock.Time), Value: fmt.Appendf(nil, "<%d>%*s", i, size, "")}
		promise := r
		promise.Ballot = record.At(b.clock.Add(time.Second))
		b.apply(store.Batch{Records: []record.Record{r}})
		b.apply(store.Batch{Records: []record.Record{promise}, Slots: []store.SlotState{{State: []byte("{}")}}})
		b.written = append(b.written, r)
	}
	if err := b.sealIfActive(b.t.Context(), b.active); err != nil {
		b.t.Fatal(err)
	}
}

func (b *busyStore) countInHistory(text string) (n int) {
	for _, name := range pastFiles(b.files) {
		n += bytes.Count(b.files.Bytes(name), []byte(text))
	}
	return n
}

func TestHistoryHasEachOldValueOnce(t *testing.T) {
	b := newBusyStore(t, unlimitedHistory)
	b.apply(store.Batch{Records: []record.Record{{Key: "k", Ballot: record.At(b.clock.Add(time.Second))}}})
	b.writePromised(200, 900)
	b.compactNow()
	checkHistory(t, b.Store, b.written, "after a compaction")
	if values, states := b.countInHistory(`"key"`), b.countInHistory(`"slot"`); values != 199 || states != 0 {
		t.Errorf("history has %d records and %d states, want the 199 old values alone", values, states)
	}
}

func TestAnExtractIsWrittenWhileItIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyStore(t, func(o *Options, _ *faulty.Disk) { o.SegmentBytes, o.HistoryBytes = 16<<20, 1<<30 })
		b.writePromised(80, 50<<10)
		var hasRead bool
		var steps, largest int
		b.files.Before(func(op faulty.Op) error {
			if op.Kind == "write" && strings.HasPrefix(op.Name, pastPrefix) && hasRead {
				steps++
				largest, hasRead = max(largest, op.Len), false
			}
			hasRead = hasRead || op.Kind == "read"
			return nil
		})
		b.compactNow()
		b.files.Before(nil)
		checkHistory(t, b.Store, b.written, "after a compaction")
		if steps < 3 || largest > copySync+60<<10 {
			t.Errorf("the extract was read and written in %d steps of up to %d bytes", steps, largest)
		}
	})
}

func TestASegmentIsLinkedIfItsExtractHasNoRoom(t *testing.T) {
	for _, isForeseen := range []bool{true, false} {
		b := newBusyStore(t, unlimitedHistory)
		b.writePromised(20, 900)
		if isForeseen {
			b.space = func() (free, size int64) { return 30 << 10, 1 << 30 }
		}
		hasTried := false
		b.files.Before(func(op faulty.Op) error {
			if op.Kind == "write" && strings.HasPrefix(op.Name, pastPrefix) {
				hasTried = true
				return &faulty.Short{N: 100, Err: syscall.ENOSPC}
			}
			return nil
		})
		b.compactNow()
		checkHistory(t, b.Store, b.written, "on a nearly full disk")
		if files := pastFiles(b.files); len(files) != 1 || hasTried == isForeseen {
			t.Errorf("foreseen: %v, tried: %v, and history is %q", isForeseen, hasTried, files)
		}
	}
}

// nextRecord returns what a replica may store after held.
func nextRecord(rng *rand.Rand, held record.Record, now time.Time) record.Record {
	v := record.Version{HLC: record.At(now).HLC, Writer: 9}
	switch n := rng.IntN(10); {
	case n < 4: // a promise
		held.Ballot = v
	case n == 4:
		held = record.Record{Key: held.Key, Version: v, Deleted: true}
	case n == 5 && held.Exists(): // a lock, with the same value
		held.Origin, held.Version, held.Ballot = held.Known(), v, v
		held.Lock = &record.Lock{Index: 1}
	case n < 8 && held.Version.IsZero() && !held.Ballot.IsZero(): // a repair below the promise
		held.Version, held.Value = record.Version{HLC: held.Ballot.HLC - 1}, []byte("repaired")
	case n < 9 && held.Ballot.After(held.Version): // the write that was promised
		held = record.Record{Key: held.Key, Version: held.Ballot, Ballot: held.Ballot, Value: fmt.Append(nil, now)}
	default:
		held = record.Record{Key: held.Key, Version: v, Value: fmt.Append(nil, now)}
	}
	return held
}

// The model is a store that never compacts, and so has every line.
func TestExtractsAndPurgesChangeNoAnswer(t *testing.T) {
	tier.CI(t)
	for seed := range uint64(4) {
		tiny := func(o *Options, _ *faulty.Disk) { o.SegmentBytes, o.HistoryBytes = 4<<10, 1<<30 }
		b, model := newMovingStore(t, tiny), newMovingStore(t, unlimitedHistory)
		rng, began, purged := rand.New(rand.NewPCG(seed, 3)), b.clock.Time, int64(0)
		for step := range 600 {
			b.clock.Time = b.clock.Add(time.Second)
			model.clock.Time = b.clock.Time
			key := fmt.Sprint("key", rng.IntN(1+rng.IntN(12)))
			held, _, err := model.Get(key)
			if err != nil {
				t.Fatal(err)
			}
			held.Key = key
			next, action := nextRecord(rng, held, b.clock.Time), rng.IntN(50)
			for _, s := range []*movingStore{b, model} {
				switch action {
				case 0:
					s.drop(key)
				case 1, 2, 3, 4:
					if err := s.Forget(hashring.SlotOf(key), asof.Never); err != nil {
						t.Fatal(err)
					}
				default:
					s.apply(store.Batch{Records: []record.Record{next}})
				}
			}
			if step%40 != 39 {
				continue
			}
			b.compactNow()
			purged += b.purgeAll()
			for range 5 {
				from := began.Add(time.Duration(rng.IntN(step)) * time.Second)
				if got, want := b.logSince(from), model.logSince(from); !reflect.DeepEqual(got, want) {
					t.Fatalf("seed %d, step %d: the log since %v is\n%v, want\n%v", seed, step, from, got, want)
				}
			}
		}
		if purged == 0 {
			t.Errorf("seed %d: nothing was purged", seed)
		}
	}
}

func TestHistoryHasOneRenewalOfALease(t *testing.T) {
	for mediaType, want := range map[string]int{record.LeaseType: 2 * 2, "text/plain": 2*100 - 1} {
		b := newBusyStore(t, unlimitedHistory)
		for range 2 { // terms
			var origin record.Version
			for range 100 {
				b.clock.Time = b.clock.Add(time.Second)
				r := record.Record{Key: "k", Version: record.At(b.clock.Time), Origin: origin, Type: mediaType,
					Value: []byte("a"), Expires: b.clock.Unix() + 15}
				origin = r.Known()
				b.apply(store.Batch{Records: []record.Record{r}})
				r.Ballot = record.At(b.clock.Add(time.Second))
				b.apply(store.Batch{Records: []record.Record{r}})
			}
		}
		if err := b.sealIfActive(t.Context(), b.active); err != nil {
			t.Fatal(err)
		}
		b.compactNow()
		if got := b.countInHistory(`"key"`); got != want {
			t.Errorf("history has %d records of the type %s, want %d", got, mediaType, want)
		}
	}
}
