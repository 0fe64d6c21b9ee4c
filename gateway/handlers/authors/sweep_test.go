package authors

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// A writer is the Author of a test's write.
type writer struct {
	tag     uint64
	written *record.Version
}

func (w writer) Tag() uint64             { return w.tag }
func (w writer) Writes(v record.Version) { *w.written = v }

func TestANoteLastsAsLongAsItsValueOrItsHistory(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		cluster := clustertest.New(t)
		store, ctx := cluster.NewStore(), t.Context()
		put := func(ctx context.Context, rec record.Record) {
			t.Helper()
			if _, err := store.Put(ctx, rec); err != nil {
				t.Fatal(err)
			}
		}
		numbers := map[string]uint64{} // of each key's first value
		for i, key := range []string{"stays", "replaced", "run", record.BackupKey} {
			var author record.Author = writer{uint64(i+1) << 40, new(record.Version)}
			writing := context.WithValue(ctx, record.AuthorKey{}, author)
			if key == "run" {
				writing = record.InRun(ctx, author, 7)
			}
			put(writing, record.Record{Key: key})
			numbers[key] = author.(writer).written.Writer
			note := by{Client: key}.record(numbers[key])
			note.Expires = time.Now().Add(32 * day).Unix() // as release 0.12 has stored it
			put(ctx, note)
		}
		for i := range uint64(minSweep) {
			store.Seed(by{Client: "never wrote"}.record(1000 + i))
		}

		var reach asof.Capacity // of one node. The others keep no history
		var failure error
		s := Sweeper{Store: store, Now: time.Now, Nodes: nodeclient.Cluster{View: cluster.View,
			Capacity: func(_ context.Context, m placement.Member, _ time.Time) (asof.Capacity, error) {
				if m.ID != cluster.View().Members()[1].ID {
					return asof.Capacity{Disabled: true}, nil
				}
				return reach, failure
			}}}
		expectAfterSweep := func(when string, want ...string) {
			t.Helper()
			time.Sleep(sweepEvery + time.Hour)
			if !s.claim(ctx) || s.claim(ctx) {
				t.Fatalf("%s, not exactly one of two gateways sweeps", when)
			}
			if err := s.sweep(ctx); err != nil {
				t.Fatal(err)
			}
			var got []string
			for key, number := range numbers {
				if note := store.Held(keyOf(number)); note.Exists() && note.Expires == 0 {
					got = append(got, key)
				}
			}
			if slices.Sort(got); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%s, there are lasting notes for %q, want %q", when, got, want)
			}
		}
		all := []string{record.BackupKey, "replaced", "run", "stays"}
		reach.Since = time.Now()
		expectAfterSweep("at first", all...)
		put(ctx, record.Record{Key: "replaced"})
		reach.Since = time.Now()
		expectAfterSweep("after a value was replaced", all...)
		expectAfterSweep("while history has that value", all...)
		reach.Since, failure = time.Now(), errDown
		expectAfterSweep("while a node is down", all...)
		reach.Since, failure = time.Time{}, nil
		expectAfterSweep("beside a node that doesn't say where its history begins", all...)
		reach.Since = time.Now()
		expectAfterSweep("once history has lost it", record.BackupKey, "run", "stays")
		if store.Held(keyOf(1000)).Exists() {
			t.Error("a note without any write stays")
		}
	})
}
