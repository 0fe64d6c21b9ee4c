package coordinator

import (
	"errors"
	"sync"
	"time"
)

// This file says how old the answer to a stale read may be, if it comes from the last replica of a slot.
//
//	12:00:00  anti-entropy finds a level with b: a has a proof as of 12:00:00      node/repair/proof.go
//	12:00:09  b and c die
//	12:01:00  GET ?stale misses its quorum, and asks for proofs                    lastreplica.go
//	          the gateway has seen a pass its checks until 12:00:09, so a counts   listmerge/standin.go
//	          200, X-Consul-LastContact: 60000                                     consulkv/stale.go
//
// A lone replica may lack acknowledged writes. Without the proof, and without the gateway's own evidence that the node
// wasn't away while others took writes, a node that returns during an outage would answer with false 404s and shrunken
// folders.

// ErrHasQuorum ends a list that was to be read from last replicas, and needs none. An ordinary list will do.
var ErrHasQuorum = errors.New("every slot has a quorum")

// A StalenessBound collects the proofs on which the reads of one request rest. The zero value has none. It is
// safe for concurrent use.
type StalenessBound struct {
	mu     sync.Mutex // guards oldest
	oldest time.Time
}

// Note adds a read that may lack the writes which were acknowledged after asOf. It reports whether that is the first.
func (b *StalenessBound) Note(asOf time.Time) (first bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if first = b.oldest.IsZero(); first || asOf.Before(b.oldest) {
		b.oldest = asOf
	}
	return first
}

// Age returns the age of the oldest proof: the reads have every write that was acknowledged longer ago. stale is false
// if all reads had a quorum, or b is nil.
func (b *StalenessBound) Age() (age time.Duration, stale bool) {
	if b == nil {
		return 0, false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.oldest.IsZero() {
		return 0, false
	}
	return time.Since(b.oldest), true
}
