// Package capacity has what gateways and ringkv share about the room for a bulk job: a restore, an adoption, an undo, or a
// mirror's first copy. Such a job has an end, so no stopped folder refuses its keys. In return, it asks first:
//
//	add up a Need ──► POST /room ──► write, with BulkHeader ──► Await, if deleted keys still hold the room
//
// gateway/handlers/preflight compares a Need with the room of the nodes.
package capacity

import (
	"context"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/jsonfield"
	"ringkv/hashring/protocol/record"
)

// BulkHeader marks a request of a job whose room has been checked.
const BulkHeader = "Ringkv-Bulk"

// Bytes is an amount of a node's memory for keys, and of its disk.
type Bytes struct {
	Memory int64 `json:"memory"`
	Disk   int64 `json:"disk"`
}

// Plus returns the sum of two amounts.
func (b Bytes) Plus(more Bytes) Bytes { return Bytes{b.Memory + more.Memory, b.Disk + more.Disk} }

// lineOverhead is about what a line of a segment has besides its key, type and value.
const lineOverhead = 116

// Of returns what a record takes on each of its replicas. That is zero if it has no value.
func Of(rec record.Record) Bytes {
	if rec.Deleted {
		return Bytes{}
	}
	name := int64(len(rec.Key))
	memory := placement.KeyMemory(1, name)
	if rec.Expires != 0 {
		memory += placement.ExpiryMemory(1, name)
	}
	value := jsonfield.Append(nil, "value", rec.Value)
	return Bytes{Memory: memory, Disk: lineOverhead + name + int64(len(rec.Type)+len(value))}
}

// A Need is what a job adds to each replica of a slot, by slot. It is the body of POST /room.
type Need map[int]Bytes

// Add counts the write of a key that takes before now, and will take after. before is zero for a new key.
func (n Need) Add(key string, before, after Bytes) {
	more := Bytes{after.Memory - before.Memory, after.Disk - before.Disk}
	if before != (Bytes{}) { // an existing key can be written however short memory is
		more.Memory = min(more.Memory, 0)
	}
	if more != (Bytes{}) {
		slot := hashring.SlotOf(key)
		n[slot] = n[slot].Plus(more)
	}
}

// Patience is how long a job that fits waits for room. The check counts the room of deleted keys as free, and full nodes
// take about two minutes to collect their tombstones.
const Patience = 5 * time.Minute

// Await calls write until that doesn't report full nodes, Patience is over, or ctx is done.
func Await(ctx context.Context, write func() (isFull bool)) {
	const interval = 5 * time.Second
	for began := time.Now(); write() && time.Since(began) < Patience; {
		poll.Pause(ctx, interval)
		if ctx.Err() != nil {
			return
		}
	}
}
