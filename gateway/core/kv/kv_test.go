package kv_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

var consistent coordinator.ReadOptions

func newBudget(bytes int64) *limits.Budget { return (*limits.Limit)(nil).Budget(bytes, "full") }

func TestAScanSeeksOnlyForward(t *testing.T) {
	s := clustertest.NewStore(t)
	s.Fill("a", "x/1", "x/2", "x/3", "x/4", "x/5", "x/6", "x/7", "y")
	var got []string
	scan := kv.Scanner{From: s, Prefix: "x/", After: "x/1", Limit: 2}
	for page, err := range scan.Pages(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, coordinator.Keys(page.Keys)...)
		scan.Seek("x/4")
	}
	if want := []string{"x/2", "x/3", "x/5", "x/6", "x/7"}; !slices.Equal(got, want) {
		t.Errorf("the scan has %q, want %q", got, want)
	}
}

func TestAScanChecksKeysThatAppearAfterItsDryRun(t *testing.T) {
	s, denied := clustertest.NewStore(t), errors.New("denied")
	s.Fill("a", "b", "secret/omitted")
	scan := kv.Scanner{From: s, Limit: 2, Omit: func(key string) bool { return key == "secret/omitted" },
		Check: func(_ context.Context, keys []string) error {
			if slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key, "secret/") }) {
				return denied
			}
			return nil
		}}
	last := scan.DryRun(t.Context())
	if last != nil {
		t.Fatal(last)
	}
	s.Fill("secret/new")
	var got []string
	for page, err := range scan.Pages(t.Context()) {
		got, last = append(got, coordinator.Keys(page.Keys)...), err
	}
	if want := []string{"a", "b"}; !slices.Equal(got, want) || last != denied {
		t.Errorf("the scan has %q and ends with %v, want %q and a refusal", got, last, want)
	}
}

// seed stores values of 1,000 bytes, and returns them as a page in which every third has come along.
func seed(s *clustertest.Store, n int) (keys []coordinator.Listed) {
	for i := range n {
		rec := record.Record{Key: fmt.Sprintf("%03d", i), Value: make([]byte, 1000)}
		s.Seed(rec)
		if keys = append(keys, coordinator.Listed{Key: rec.Key}); i%3 == 2 {
			keys[i].Record = new(s.Held(rec.Key))
		}
	}
	return keys
}

func TestAFetcherYieldsAllValuesInAnyBudget(t *testing.T) {
	// The first budget is less than the cost of one value.
	for _, bytes := range []int64{1500, 2000, 7000, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			s, budget := clustertest.NewStore(t), newBudget(bytes)
			keys := seed(s, 60)
			want := slices.Delete(coordinator.Keys(keys), 3, 4)
			s.Remove(keys[3].Key)
			f, began := kv.NewFetcher(s, consistent, budget.Open()), time.Now()
			f.Copies = 2
			var got []string
			for rec, err := range f.Records(t.Context(), keys) {
				if err != nil {
					t.Fatalf("with %d bytes: %v", bytes, err)
				}
				if got = append(got, rec.Key); rec.Key == "004" && budget.Used() < 1500 {
					t.Errorf("with %d bytes, a value that was read is charged with %d", bytes, budget.Used())
				}
			}
			if !slices.Equal(got, want) || budget.Used() != 0 || time.Since(began) > 0 {
				t.Errorf("with %d bytes: %q after %v, and %d bytes are left", bytes, got, time.Since(began),
					budget.Used())
			}
		})
	}
}

func TestAFetcherWaitsForTheMemoryOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, budget := clustertest.NewStore(t), newBudget(10_000)
		keys, others := seed(s, 10), budget.Open()
		if err := others.Grow(9_500); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(limits.MaxMemoryWait*3/2, others.Close)
		for _, want := range []int{0, len(keys)} {
			got := 0
			for _, err := range kv.NewFetcher(s, consistent, budget.Open()).Records(t.Context(), slices.Clone(keys)) {
				if _, full := errors.AsType[*limits.Exceeded](err); full != (want == 0) {
					t.Errorf("the error is %v where %d values are due", err, want)
				} else if err == nil {
					got++
				}
			}
			if got != want || budget.Used() != int64(others.Held()) {
				t.Errorf("%d values, want %d; %d bytes are taken", got, want, budget.Used())
			}
		}
	})
}

// A writer keeps a and b/x equal, or a one ahead. One pass, which reads a first, may find b/x ahead.
func TestASnapshotIsOfOneMoment(t *testing.T) {
	for writes, want := range map[int64]error{3: nil, 1000: coordinator.ErrNeverQuiet} {
		synctest.Test(t, func(t *testing.T) {
			s, mem := clustertest.NewStore(t), newBudget(1<<20).Open()
			s.Fill("a", "b/x")
			var n atomic.Int64
			s.Before(func(op clustertest.Op, _ string) error {
				if op == clustertest.List && n.Load() < writes {
					value := fmt.Append(nil, n.Add(1))
					s.Seed(record.Record{Key: "a", Value: value})
					s.Seed(record.Record{Key: "b/x", Value: value})
				}
				return nil
			})
			set := kv.ReadSet{Keys: []string{"a"}, Trees: []kv.Tree{{Prefix: "b/", Values: true}}}
			held, err := kv.Snapshot(t.Context(), s, set, consistent, mem)
			a, b := string(held["a"].Value), string(held["b/x"].Value)
			if !errors.Is(err, want) || (err == nil && (a != "3" || b != "3")) {
				t.Errorf("beside %d writes: %q and %q, %v, want %v", writes, a, b, err, want)
			}
			if mem.Held() == 0 || mem.Held() > 1000 {
				t.Errorf("%d bytes are charged, want those of one pass", mem.Held())
			}
		})
	}
}

// A tornReader reads a batch key by key, and writes all keys after the first one of its first batch.
type tornReader struct {
	*clustertest.Store
	batches, valueBatches int
}

func (r *tornReader) ReadBatch(ctx context.Context, keys []string, values bool) ([]*record.Record, time.Time) {
	first, _ := r.Store.ReadBatch(ctx, keys[:1], values)
	if r.batches++; values {
		r.valueBatches++
	}
	if string(r.Held(keys[0]).Value) != "new" {
		for _, key := range keys {
			r.Seed(record.Record{Key: key, Value: []byte("new")})
		}
	}
	rest, heldSince := r.Store.ReadBatch(ctx, keys[1:], values)
	return append(first, rest...), heldSince
}

// A slowReader lets a batch's keys be written, and grow old, after it has read the first one.
type slowReader struct{ *clustertest.Store }

func (r slowReader) ReadBatch(ctx context.Context, keys []string, values bool) ([]*record.Record, time.Time) {
	first, _ := r.Store.ReadBatch(ctx, keys[:1], values)
	if string(r.Held(keys[0]).Value) != "new" {
		r.Seed(record.Record{Key: keys[0], Value: []byte("new")}, record.Record{Key: keys[1], Value: []byte("new")})
		time.Sleep(time.Second)
	}
	rest, heldSince := r.Store.ReadBatch(ctx, keys[1:], values)
	return append(first, rest...), heldSince
}

func TestASnapshotOfOldKeysTakesOnePassUnlessThatIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, set := clustertest.NewStore(t), kv.ReadSet{Keys: []string{"a", "b"}}
		s.Fill(set.Keys...)
		time.Sleep(time.Second)
		held, err := kv.Snapshot(t.Context(), slowReader{s}, set, consistent, newBudget(1<<20).Open())
		if a, b := string(held["a"].Value), string(held["b"].Value); err != nil || a != "new" || b != "new" {
			t.Errorf("a slow snapshot has %q and %q, %v", a, b, err)
		}
		r := &tornReader{Store: s}
		if _, err := kv.Snapshot(t.Context(), r, set, consistent, newBudget(1<<20).Open()); err != nil || r.batches != 1 {
			t.Errorf("a snapshot of old keys takes %d batches, %v, want 1", r.batches, err)
		}
	})
}

func TestASnapshotOfSingleKeysReadsValuesAgainOnlyAfterAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, set := clustertest.NewStore(t), kv.ReadSet{Keys: []string{"a", "b"}}
		s.Fill(set.Keys...)
		for _, wantBatches := range []int{3, 1} {
			r, mem := &tornReader{Store: s}, newBudget(1<<20).Open()
			held, err := kv.Snapshot(t.Context(), r, set, consistent, mem)
			a, b := string(held["a"].Value), string(held["b"].Value)
			if err != nil || a != "new" || b != "new" || r.valueBatches != wantBatches || mem.Held() != len(a+b) {
				t.Errorf("%q and %q, %v, after %d batches with values, want %d; %d bytes are charged",
					a, b, err, r.valueBatches, wantBatches, mem.Held())
			}
		}
	})
}
