package keydir

import (
	"math/bits"
	"runtime"
	"slices"
	"sort"
	"strings"

	"github.com/tidwall/btree"

	"ringkv/hashring/protocol/asof"
	"ringkv/node/store"
)

const (
	// ListStep is how many keys one step of a list returns at most. Writes wait meanwhile.
	ListStep  = 128
	fetchStep = 32 // keys that are prefetched at a time
	// firstStep replaces ListStep at the beginning of a list. Many lists only find out whether a folder is small.
	firstStep = 40
	// maxPassed is how many keys of the order one step passes at most, with those of other slots.
	maxPassed = 32 * ListStep
)

// A walk says which keys the next step of a list takes from the order.
type walk struct {
	prefix, after string
	slots         *asof.Slots // nil for all, and never the zero value
	limit         int         // up to ListStep
	passed        int         // how many keys of the order all steps have passed
	path          btree.PathHint
}

// wants is asof.Slots.Has without the check for the zero value, which costs more than passing a key.
func (w *walk) wants(slot int) bool { return w.slots == nil || w.slots[slot/8]>>(slot%8)&1 == 1 }

// List appends up to ListStep of the keys that begin with prefix and come after `after`. It returns
// the last key that it has examined, empty if there are no more. BuildOrder must have finished.
func (x *Index) List(prefix, after string, keys []store.Listed) (_ []store.Listed, last string) {
	w := walk{prefix: prefix, after: after, limit: ListStep}
	if cap(keys) == 0 {
		w.limit = firstStep
	}
	x.order.mu.Lock()
	defer x.order.mu.Unlock()
	return x.order.walkLocked(x.order.tree, &w, keys)
}

// walkLocked is List for the keys in a tree.
func (o *keyOrder) walkLocked(tree *btree.BTreeG[ref], w *walk, keys []store.Listed) (_ []store.Listed, last string) {
	refs, last := o.nextRefsLocked(tree, w)
	keys = slices.Grow(keys, len(refs))
	for some := range slices.Chunk(refs, fetchStep) {
		o.prefetchLocked(some)
		for _, r := range some {
			t := o.tables(r.slot())
			if i := t.atLocked(uint32(r)); i >= 0 && !t.entries[i].has(flagForgotten) {
				keys = keys[:len(keys)+1]
				t.describeLocked(i, &keys[len(keys)-1])
			}
		}
	}
	return keys, last
}

// nextRefsLocked returns the keys for a step, and the last one that it has passed, empty if there are no more. Each look at
// a key waits for memory, so it looks at only a few of them.
func (o *keyOrder) nextRefsLocked(tree *btree.BTreeG[ref], w *walk) (refs []ref, last string) {
	refs = o.walked[:0]
	passed := 0
	o.sought = max(w.prefix, w.after)
	tree.AscendHint(refSought, func(r ref) bool {
		if passed == 0 && o.keyLocked(r) == w.after {
			return true
		}
		passed++
		if w.wants(r.slot()) {
			refs = append(refs, r)
		}
		isFull := len(refs) == w.limit || passed == maxPassed
		isEarlyLook := w.passed == 0 && bits.OnesCount(uint(passed)) == 1 // most folders are small
		if !isFull && !isEarlyLook {
			return true
		}
		key := o.keyLocked(r)
		hasPrefix := strings.HasPrefix(key, w.prefix)
		if isFull && hasPrefix {
			last = key
		}
		return hasPrefix && !isFull
	}, &w.path)
	o.sought = ""
	w.passed += passed
	if last == "" {
		refs = refs[:sort.Search(len(refs), func(i int) bool { return !strings.HasPrefix(o.keyLocked(refs[i]), w.prefix) })]
	}
	return refs, last
}

// prefetchLocked makes the CPU fetch what a list needs of these keys, which lies all over the memory. It first computes the
// addresses. The loop that loads from them is then so short that the CPU waits for many keys at once.
func (o *keyOrder) prefetchLocked(refs []ref) {
	type addresses struct {
		first, last          *byte
		before, entry, after *Entry // the guess is often one off
		size                 *int32
	}
	var all [fetchStep]addresses
	n := 0
	for _, r := range refs {
		t := o.tables(r.slot())
		if len(t.entries) == 0 {
			continue
		}
		key, guess := r.in(t.keys), t.guessLocked(uint32(r))
		all[n] = addresses{&key[0], &key[len(key)-1],
			&t.entries[max(guess-1, 0)], &t.entries[guess], &t.entries[min(guess+1, len(t.entries)-1)], &t.sizes[guess]}
		n++
	}
	sum := 0
	for i := range n {
		a := &all[i]
		sum += int(*a.first) + int(*a.last) + int(a.before.Version.HLC) + int(a.entry.key) + int(a.after.oldest) + int(*a.size)
	}
	runtime.KeepAlive(sum)
}
