package coordinator

import (
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/base/reqtrace"
)

// This file notes what an operation waits for, so that the log can explain a slow request.

// pause waits for d, or until the operation's context ends.
func (o *call) pause(cause reqtrace.Cause, d time.Duration) {
	began := time.Now()
	poll.Pause(o.ctx, d)
	reqtrace.Waited(o.ctx, cause, began)
	if cause != reqtrace.Quorum {
		return
	}
	for _, e := range o.errs {
		reqtrace.Waited(o.ctx, reqtrace.Node(e.node), began)
	}
}

// causeOf returns what the operation waits for when it backs off from a conflict.
func (o *call) causeOf(seen conflict) reqtrace.Cause {
	switch {
	case seen.kind == undecided, seen.txnLive, seen.txn != txnConflict{}:
		return reqtrace.Transaction
	case seen.kind == missedQuorum && !o.contended:
		return reqtrace.Quorum
	}
	return reqtrace.SameKey
}

// noteLateReplicas notes that the round has so far waited for the replicas whose replies are pending.
func (r *round) noteLateReplicas() {
	for i, replica := range r.o.replicas {
		if r.pendingMask&(1<<i) != 0 {
			reqtrace.Waited(r.o.ctx, reqtrace.Node(replica.ID), r.askedAt(i))
		}
	}
}

// askedAt returns since when the round has waited for the replica o.replicas[i].
func (r *round) askedAt(i int) time.Time {
	if r.askedLateMask&(1<<i) != 0 {
		return r.askedLate
	}
	return r.began
}

// noteLateNodes notes that the list has so far waited for the nodes whose replies are pending.
func (f *fanOut) noteLateNodes() {
	for _, asked := range f.awaited {
		reqtrace.Waited(f.o.ctx, reqtrace.Node(asked.node), asked.at)
	}
}

// noteLateNode is noteLateNodes for one node. Noting all of them at each reply would take a square of the cluster's size.
func (f *fanOut) noteLateNode(node string) {
	for _, asked := range f.awaited {
		if asked.node == node {
			reqtrace.Waited(f.o.ctx, reqtrace.Node(node), asked.at)
		}
	}
}
