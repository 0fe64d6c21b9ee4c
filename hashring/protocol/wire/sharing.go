package wire

import "ringkv/hashring/base/poll"

// This file lets concurrent lists share one write to each node. A list asks nearly all nodes, so in a large cluster the system
// calls and wake-ups of its messages would cost more than its keys. While several lists await a node's answer, the
// requests of further ones stay in the queue. They leave together with any other request, with the node's next answer, or
// with the next check of the timeouts. That only delays them, so each still sees all that was written before its list began.

// shareFrom is the number of unanswered lists from which further ones wait. Fewer would save too little for the delay.
const shareFrom = 4

// isShareable reports whether req begins a list for which nobody waits but its own client.
func (req *Request) isShareable() bool {
	o := &req.List
	return req.Op == OpList && req.After == "" && !o.Follow && !o.DiskState && !o.OneKey && o.Holder == 0 && o.Deletions == nil
}

// enqueueLocked puts a call in line, and wakes the writer unless the call may wait for others.
func (n *peer) enqueueLocked(c *call) {
	isWriterIdle := len(n.queue) == 0 || n.lingers
	n.queue = append(n.queue, c)
	if !isWriterIdle {
		return
	}
	n.lingers = c.isShareable && n.sentLists >= shareFrom
	if !n.lingers {
		poll.Wake(n.wake)
	}
}
