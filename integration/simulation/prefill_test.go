package simulation

import (
	"slices"

	"ringkv/gateway/wire"
	"ringkv/hashring/capability"
)

// wireVersion is what a node registers. In one seed of three, every other node is of a release without scans, so that
// some slots are prefilled and others are copied one by one. In one seed of twelve, the first node is of 0.11, whose batches
// only create keys.
func (n *node) wireVersion() int {
	place := slices.Index(n.w.nodes, n)
	if place < n.w.plan.oldNodes || n.w.seed%3 == 0 && place%2 == 0 {
		return capability.BulkRecovery - 1
	}
	if n.w.seed%12 == 1 && place == 0 {
		return capability.BulkRecovery
	}
	return capability.BatchedChanges
}

// checkScan fails the run if a request is a scan that its receiver wouldn't know.
func (w *world) checkScan(from, to string, req *wire.Request) {
	if req.Op == wire.OpScan && w.node(to).wireVersion() < capability.BulkRecovery {
		w.fail("%s has sent a scan to %s, which speaks only wire version %d", from, to, w.node(to).wireVersion())
	}
}
