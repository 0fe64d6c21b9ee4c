package keydir

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// A hookContext calls a function when BuildOrder first looks at it, which is after the snapshot.
type hookContext struct {
	context.Context
	hook func()
}

func (c hookContext) Err() error {
	c.hook()
	return c.Context.Err()
}

// The keys are prefixes of each other, and have the lowest and the highest byte. While they are sorted,
// others are added, and slots are dropped and get some of their keys back.
func TestBuildOrderSortsWhileKeysChange(t *testing.T) {
	x, rng, held := newIndex(), rand.New(rand.NewPCG(1, 2)), map[string]bool{}
	add := func(seg, n int) {
		for range n {
			key := strings.Repeat("p", 1+rng.IntN(3)*digitBytes)
			for range rng.IntN(2 * digitBytes) {
				key += []string{"\x00", "\x00", "a", "\xff"}[rng.IntN(4)]
			}
			put(x, seg, record.Record{Key: key})
			held[key] = true
		}
	}
	add(1, 5000)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if x.BuildOrder(cancelled); x.Ordered() {
		t.Fatal("the keys count as ordered after a BuildOrder that was cancelled")
	}
	x.BuildOrder(hookContext{t.Context(), sync.OnceFunc(func() {
		for slot := range hashring.Slots / 2 {
			x.Put(&jsonl.Line{Kind: jsonl.KindDropped, Slot: slot}, Location{2, 100, 50}, 2)
		}
		maps.DeleteFunc(held, func(key string, _ bool) bool { return hashring.SlotOf(key) < hashring.Slots/2 })
		add(2, 2000)
	})})
	add(2, 500)
	for range 2 {
		var keys []store.Listed
		for last, more := "", true; more; more = last != "" {
			keys, last = x.List("", last, keys)
		}
		want := slices.Sorted(maps.Keys(held))
		same := func(k store.Listed, key string) bool { return k.Key == key }
		if !x.Ordered() || !slices.EqualFunc(keys, want, same) {
			t.Fatalf("List has %d keys, want %d in order; Ordered = %v", len(keys), len(want), x.Ordered())
		}
		x.Prune()
	}
}
