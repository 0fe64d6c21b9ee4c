package coordinator

import (
	"errors"
	"slices"
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// fanOut.gather adds the distance to the waits that it derives from these.
const (
	listTick = 20 * time.Millisecond // shortest wait before a list proceeds without slow nodes
	listSlow = 5 * listTick          // wait before a list hedges to nodes that fail their health checks
)

// A fanOut sends a list's request to many nodes and collects their replies. It is the counterpart of the type round,
// which does that for the replicas of one key.
//
// A node counts as late once it has taken twice as long as the median reply. Until half have replied, the latest reply
// stands in for the median, and before the first the limit is 5*listSlow. The limit is relative because slow replies
// mean that the gateway or the whole cluster is busy, and asking more nodes would then only add to the load.
type fanOut struct {
	o       *call
	add     func(node string, report *wire.SlotReport) // called with each successful reply
	replies chan wire.Reply                            // buffered for one reply from every node
	pending int                                        // replies that are still to come
	awaited []askedNode                                // the nodes that those replies are from
	backlog bool                                       // a request timed out, or found the queue to its node full
	// hasUnknownRequest says that a node couldn't decode the request, as one of the last release can't a new kind.
	hasUnknownRequest bool
	lateAfter         time.Duration // how long gather waits before it counts missing replies as late
	heard             time.Time     // when the latest reply came, or gather began
}

type askedNode struct {
	node string
	at   time.Time
}

func (f *fanOut) send(id, addr string, req *wire.Request) {
	f.pending++
	f.awaited = append(f.awaited, askedNode{id, time.Now()})
	f.o.c.peers.Send(id, addr, req, f.o.deadline, f.replies)
}

// gather receives replies until the callback enough returns a result other than keepWaiting. It calls enough at the
// start, after each reply, and every listTick. The argument stalled is true if no reply is pending, if all
// pending replies are late, or if they are all from silent nodes. The callback may then send more requests. It must not
// return keepWaiting while no reply is pending.
func (f *fanOut) gather(enough func(stalled bool, waited time.Duration) result) result {
	began, replies, tick := time.Now(), 0, time.NewTicker(listTick)
	defer tick.Stop()
	defer func() {
		if time.Since(began) >= listTick {
			f.noteLateNodes()
		}
	}()
	network := f.o.listTrip() // a near reply doesn't make the far ones late
	f.lateAfter, f.heard = 5*listSlow+network, began
	for late := false; ; {
		if res := enough(late || f.pending == 0 || f.awaitsOnlySilentNodes(), time.Since(began)); res != keepWaiting {
			return res
		}
		late = false
		if f.pending == 0 {
			continue
		}
		select {
		case reply := <-f.replies:
			f.heard = time.Now()
			if f.heard.Sub(began) >= listTick {
				f.noteLateNode(reply.Node)
			}
			if replies < f.pending {
				f.lateAfter = max(2*f.heard.Sub(began), 2*network)
			}
			replies++
			f.handleReply(reply)
		case <-tick.C:
			late = len(f.replies) == 0 && time.Since(began) >= f.lateAfter
		case <-f.o.ctx.Done():
			return gaveUp
		}
	}
}

// awaitsOnlySilentNodes reports whether all pending replies are from nodes that are known to be slow.
func (f *fanOut) awaitsOnlySilentNodes() bool {
	return !slices.ContainsFunc(f.awaited, func(asked askedNode) bool { return !f.o.c.peers.Silent(asked.node) })
}

// mayBypassSilentNodes reports whether a dearer request to the other nodes is better than waiting any longer for silent
// ones. Those get one listTick, because a node that is silent for its disk still answers lists from memory.
func (f *fanOut) mayBypassSilentNodes(s *listmerge.Round, waited time.Duration) bool {
	if waited < listTick+f.o.listTrip() || !f.awaitsOnlySilentNodes() {
		return false
	}
	var responsive []string
	for _, n := range s.View.Nodes() {
		if !f.o.c.peers.Silent(n.ID) {
			responsive = append(responsive, placement.Identity(n.ID, n.Disk))
		}
	}
	return s.Covers(s.View.Generation(), among(responsive))
}

// isSilentFor reports whether no reply has come for so long. While replies trickle in, the cluster is only busy, and a
// dearer request would do no better.
func (f *fanOut) isSilentFor(d time.Duration) bool {
	return time.Since(f.heard) > max(d, f.lateAfter/2)
}

// handleReply passes a successful reply to f.add, and records the cause of a failed reply.
func (f *fanOut) handleReply(reply wire.Reply) {
	f.pending--
	if i := slices.IndexFunc(f.awaited, func(asked askedNode) bool { return asked.node == reply.Node }); i >= 0 {
		f.awaited = slices.Delete(f.awaited, i, i+1)
	}
	if reply.Err == nil && reply.Response.Report != nil {
		f.add(reply.Node, reply.Response.Report)
		return
	}
	f.o.errs.addReply(reply)
	f.o.overloaded = f.o.overloaded || reply.Response.Status == wire.Overloaded
	f.hasUnknownRequest = f.hasUnknownRequest || reply.Response.Status == wire.BadRequest
	f.backlog = f.backlog || errors.Is(reply.Err, wire.ErrBacklog)
}
