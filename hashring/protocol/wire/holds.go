package wire

import (
	"encoding/binary"
	"math"
	"time"

	"ringkv/hashring/protocol/record"
)

// This file has the parts of the protocol by which a list becomes a snapshot. gateway/core/watch/README.md has the design.

const (
	// MaxHold is the longest ListOptions.Hold before a far gateway adds its round trips.
	MaxHold = 250 * time.Millisecond
	// MaxFarHold is the longest that a node delays a write for a hold.
	MaxFarHold = time.Second
	// HoldUntilAnswer, as ListOptions.Hold, begins no hold, and ends that of ListOptions.Holder once the node has its answer. To a
	// node of version 12, it is a hold like any other, and too short to matter.
	HoldUntilAnswer = time.Nanosecond
)

// Ages answers ListOptions.Ages. The durations depend only on the rate of the node's clock, and not on its time.
type Ages struct {
	// Records is a time for which the node has had all records of the answer, including the tombstones in its sums.
	Records time.Duration
	// Newest is the highest version that the node has stored under any key.
	Newest record.Version
}

// IsRelease reports whether the request only ends the hold of ListOptions.Holder.
func (o *ListOptions) IsRelease() bool { return o.Holder != 0 && o.Hold == 0 }

func (c *codec) ages(a *Ages) {
	c.duration(&a.Records)
	c.duration(new(time.Duration(math.MaxInt64))) // version 12 has the age of a recursive delete here, which this says is none
	c.version(&a.Newest)
}

// A receipt says on which connection a Server has received a request.
type receipt struct {
	conn *serverConn
	id   uint64
}

// NoteHeld tells the sender of a request that it waits for a hold, so that the delay doesn't make the node count as silent.
// A Handler calls it before it responds.
func (req *Request) NoteHeld() {
	if r := req.receipt; r != nil {
		r.conn.signal(kindHeld, binary.LittleEndian.AppendUint64(nil, r.id)...)
	}
}

// noteHeld handles the body of a frame of kindHeld.
func (n *peer) noteHeld(body []byte) error {
	if len(body) != idSize {
		return errMalformed
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.calls[binary.LittleEndian.Uint64(body)]; c != nil {
		c.held = true
	}
	return nil
}

// MayBeHeld reports whether requests of this op begin a change, and so wait for holds.
func (op Op) MayBeHeld() bool {
	return op == OpWrite || op == OpPrepare || op == OpPrepareBatch
}
