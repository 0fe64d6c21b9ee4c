package record

import (
	"cmp"
	"math"
)

// This file keeps Consul's CreateIndex. Each write reads its key first, and copies the index from the value that it replaces.
//
//	PUT at 4      Created 0, which stands for the record's own index, as in all records of 0.12 and earlier
//	PUT at 6      Created 4
//	DELETE at 8   Created 0
//	PUT at 10     Created 0
//
// Plain writes take no ballot, so one may miss a concurrent creation or deletion. Agreeing on the creator would cost each
// new key and each deletion a further round trip and fsync.

// CreatedAnew is the Created of a new value that doesn't continue the one that it replaces, because the same transaction
// deletes the key first. CreatedAfter resolves it, so it is never stored.
const CreatedAnew = math.MaxUint64

// CreateIndex returns the Index of the write that created the key. r must exist.
func (r Record) CreateIndex() uint64 { return cmp.Or(r.Created, r.Known().Index()) }

// CreatedAfter returns the Created with which r is stored in place of a record whose Created is old. old must be explicit if
// the key has a value: 0 starts a new CreateIndex.
func (r Record) CreatedAfter(old uint64) uint64 {
	keepsIndex := !r.Origin.IsZero() && r.Origin.Index() == old
	if r.Deleted || r.Created == CreatedAnew || keepsIndex {
		return 0
	}
	return old
}
