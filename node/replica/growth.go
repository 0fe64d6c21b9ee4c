package replica

import (
	"errors"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/node/store"
)

// This file tells coordinators which folders should get no new keys: see gateway/coordinator/growth.go. The replica
// itself refuses a key only when its memory is all but used up.

var errNoMemory = errors.New("has no memory for more keys: delete keys, or give it more memory")

// ShortOfMemory reports whether the keys take more than three quarters of their memory.
func (r *Replica) ShortOfMemory() bool { return r.budget.ShortOfMemory() }

// Growth returns the node's memory for keys, and the folders that it has stopped.
func (r *Replica) Growth() *wire.Growth {
	g := &wire.Growth{}
	if used, size := r.budget.Memory(); size > 0 {
		g.Memory = placement.Room{Used: used, Free: size - used}
	}
	for _, stop := range r.budget.Stops() {
		g.Stops = append(g.Stops, wire.Stop(stop))
	}
	return g
}

// stopOf returns Response.Stop for a request about key.
func (r *Replica) stopOf(key string) *wire.Stop {
	if key == "" {
		return nil
	}
	return (*wire.Stop)(r.budget.StopOf(key))
}

// checkMemory returns errNoMemory if rec is of a new key for which the node has no memory. Locks go further, and so
// does a tombstone up to the write fence: a slot's tombstones are collected only when all replicas have them, and that
// frees memory.
func (b *batch) checkMemory(rec *record.Record, isLock bool) error {
	if !b.r.ShortOfMemory() {
		return nil
	}
	s := b.state(hashring.SlotOf(rec.Key))
	soonFreed := rec.Deleted && s != nil && !rec.Version.After(s.Fence)
	urgent := soonFreed || isLock || record.IsSemaphoreKey(rec.Key)
	if !b.r.budget.HasMemoryFor(rec.Key, len(b.out.Records), urgent) {
		return errNoMemory
	}
	return nil
}

// unbudgeted stands in for a store that isn't store.Budgeted.
type unbudgeted struct{}

func (unbudgeted) Memory() (used, size int64)          { return 0, 0 }
func (unbudgeted) ShortOfMemory() bool                 { return false }
func (unbudgeted) StopOf(string) *store.Stop           { return nil }
func (unbudgeted) Stops() []store.Stop                 { return nil }
func (unbudgeted) HasMemoryFor(string, int, bool) bool { return true }
