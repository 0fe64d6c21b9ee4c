package wire

import (
	"time"

	"ringkv/hashring/protocol/record"
)

// This file keeps large values from holding up small ones. A network of 1 Gbit/s takes 70 ms for 8
// MiB, and a disk takes longer. Everything behind that on the same connection has to wait. So each
// node gets a second connection, for messages above 256 KiB:
//
//	PUT k, 8 MiB  ──► second connection: OpWrite k
//	GET k         ──► first connection:  OpRead k ──► node: "large"
//	              ──► second connection: OpRead k ──► node: 8 MiB
//
// The sender of a read can't know how large the answer is, so it asks on the first connection. That
// also keeps the read behind an OpWatch that was sent before: see watches.go.

// headerLarge says in the handshake that the connection is for large messages.
const headerLarge = "Ringkv-Large"

// isLarge reports whether req belongs on the connection for large messages. Copying does: its
// answers are full of values, and nobody waits for them.
func isLarge(req *Request) bool {
	return req.Op == OpCopy || req.Op == OpScan || len(req.Record.Value) > record.LargeValue
}

// maxCopies is how many OpCopy requests with small answers fit the window of a far node.
const maxCopies = 8

// copyWeightLocked returns how much of the window an OpCopy takes. Its answer may have the largest value, but allowing
// for that costs a round trip for each slot. So a far node's answers are expected to be like its recent ones. If they
// are larger, the node's backpressure bounds its memory: see serverConn.crowded.
func (n *peer) copyWeightLocked() int {
	if n.copied == 0 || n.pool.RoundTrip(n.node) < time.Millisecond {
		return n.pool.opts.MaxValue
	}
	return max(n.copied, window/maxCopies)
}
