// Package watches has the keys and prefixes that gateways wait for at a node.
//
// A watch ends with one call of its tell. That happens as soon as a new record can be read, whether
// it comes from a client, a repair or a handoff. It also happens when this node promises a later
// epoch of the slot, since the next write may go to other nodes. The watch of a prefix outlasts
// promises up to the generation that it names: its gateway watches the new replicas already.
// Otherwise a rebalance would end all such watches once for each slot that moves.
package watches

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A Set is the watches of a node. The zero Set is empty; it is safe for concurrent use.
type Set struct {
	open atomic.Int64 // number of watches; while it is zero, writes skip the lock

	mu       sync.Mutex               // guards what follows
	keys     map[int]map[string]group // watches of single keys, by slot and key
	prefixes map[string]group
	lengths  map[int]int // how many prefixes there are of each length
	oldest   uint64      // no watch of a prefix names an earlier generation
	lastID   uint64
}

// A Move is the promise of a later epoch in a slot.
type Move struct {
	Slot  int
	Epoch uint64
}

// A group is all watches of one key, or of one prefix, by ID. With pointers as keys, their order would
// depend on addresses, and a seed of the simulation would not repeat.
type group map[uint64]*watch

type watch struct {
	id         uint64
	tell       func()
	generation uint64 // the gateway's placement generation; 0 if it names none
}

// Add starts the watch that req asks for. forget ends it without a call of tell.
func (ws *Set) Add(req *wire.Request, tell func()) (forget func()) {
	w := &watch{tell: tell, generation: req.Generation}
	ws.add(req.Key, req.Prefix, w)
	return func() {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		ws.remove(req.Key, req.Prefix, w)
	}
}

func (ws *Set) add(name string, prefix bool, w *watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.keys == nil {
		ws.keys, ws.prefixes = map[int]map[string]group{}, map[string]group{}
		ws.lengths = map[int]int{}
	}
	slot, in := hashring.SlotOf(name), ws.prefixes
	if !prefix {
		if ws.keys[slot] == nil {
			ws.keys[slot] = map[string]group{}
		}
		in = ws.keys[slot]
	}
	if in[name] == nil {
		in[name] = group{}
		if prefix {
			ws.lengths[len(name)]++
		}
	}
	if prefix {
		ws.oldest = min(ws.oldest, w.generation)
	}
	ws.lastID++
	w.id = ws.lastID
	in[name][w.id] = w
	ws.open.Add(1)
}

func (ws *Set) remove(name string, prefix bool, w *watch) {
	all := ws.keys[hashring.SlotOf(name)][name]
	if prefix {
		all = ws.prefixes[name]
	}
	switch _, open := all[w.id]; {
	case !open: // tell was called already
	case len(all) == 1 && prefix:
		ws.takePrefix(name)
	case len(all) == 1:
		ws.takeKey(name)
	default:
		delete(all, w.id)
		ws.open.Add(-1)
	}
}

func (ws *Set) takeKey(key string) group {
	slot := hashring.SlotOf(key)
	all := ws.keys[slot][key]
	if delete(ws.keys[slot], key); len(ws.keys[slot]) == 0 {
		delete(ws.keys, slot)
	}
	ws.open.Add(-int64(len(all)))
	return all
}

func (ws *Set) takePrefix(prefix string) group {
	all := ws.prefixes[prefix]
	if all == nil {
		return nil
	}
	delete(ws.prefixes, prefix)
	if ws.lengths[len(prefix)]--; ws.lengths[len(prefix)] == 0 {
		delete(ws.lengths, len(prefix))
	}
	ws.open.Add(-int64(len(all)))
	return all
}

// Changed calls tell for all watches of these records, and of slots that have moved on to a later
// epoch.
func (ws *Set) Changed(recs []record.Record, moved []Move) {
	if ws.open.Load() == 0 || len(recs)+len(moved) == 0 {
		return
	}
	for _, w := range ws.take(recs, moved) {
		w.tell()
	}
}

// Deleted calls tell for the watches of the prefixes that overlaps selects, and of the keys that covers does.
func (ws *Set) Deleted(overlaps, covers func(name string) bool) {
	told := group{}
	ws.mu.Lock()
	for prefix := range ws.prefixes {
		if overlaps(prefix) {
			maps.Copy(told, ws.takePrefix(prefix))
		}
	}
	for _, keys := range ws.keys {
		for key := range keys {
			if covers(key) {
				maps.Copy(told, ws.takeKey(key))
			}
		}
	}
	ws.mu.Unlock()
	for _, w := range told {
		w.tell()
	}
}

// take removes the watches that Changed is for, and returns them. To find the prefixes of a key, it
// looks up one for each length that there is.
func (ws *Set) take(recs []record.Record, moved []Move) group {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	told := group{}
	for i := range recs {
		key := recs[i].Key
		maps.Copy(told, ws.takeKey(key))
		for length := range ws.lengths {
			if length <= len(key) {
				maps.Copy(told, ws.takePrefix(key[:length]))
			}
		}
	}
	if len(moved) == 0 {
		return told
	}
	epoch := uint64(1) // so that any move ends a watch that names no generation
	for _, m := range moved {
		epoch = max(epoch, m.Epoch)
		for key := range ws.keys[m.Slot] {
			maps.Copy(told, ws.takeKey(key))
		}
	}
	if epoch <= ws.oldest {
		return told
	}
	ws.oldest = math.MaxUint64
	for prefix, all := range ws.prefixes { // a prefix may have keys in any slot
		for _, w := range all {
			if w.generation < epoch {
				told[w.id] = w
				ws.remove(prefix, true, w)
			} else {
				ws.oldest = min(ws.oldest, w.generation)
			}
		}
	}
	return told
}
