package coordinator

import (
	"errors"
	"time"

	"ringkv/gateway/wire"
)

const (
	listTick = 20 * time.Millisecond // least wait before a list proceeds without slow nodes
	listSlow = 5 * listTick          // wait before a list hedges to nodes that fail their checks
)

// A fanOut asks many nodes for their keys or changes. It is to a list what a round is to a key.
//
// Nodes are late in comparison with the first answer. If that took long too, the gateway or the whole
// cluster is busy, and asking more nodes would only add to the load.
type fanOut struct {
	o       *call
	add     func(node string, report *wire.SlotReport) // takes in an answer
	replies chan wire.Reply                            // has room for all
	pending int                                        // replies that are still to come
	backlog bool                                       // a request timed out, or found the queue to its node full
	late    time.Duration                              // time after the start of gather at which nodes are late
}

func (f *fanOut) send(id, addr string, req *wire.Request) {
	f.pending++
	f.o.c.peers.Send(id, addr, req, f.o.deadline, f.replies)
}

// gather takes in replies until enough returns another result than waiting. It calls enough after each reply,
// and every listTick. stalled says that no reply is pending, or that all are late: enough may then send more
// requests, and must not go on waiting for none.
func (f *fanOut) gather(enough func(stalled bool, waited time.Duration) result) result {
	began, heard, tick := time.Now(), false, time.NewTicker(listTick)
	defer tick.Stop()
	f.late = 5 * listSlow
	for late := false; ; {
		if res := enough(late || f.pending == 0, time.Since(began)); res != waiting {
			return res
		}
		if late = false; f.pending == 0 {
			continue
		}
		select {
		case reply := <-f.replies:
			if !heard {
				heard, f.late = true, 2*time.Since(began)
			}
			f.take(reply)
		case <-tick.C:
			late = len(f.replies) == 0 && time.Since(began) >= f.late
		case <-f.o.ctx.Done():
			return gaveUp
		}
	}
}

func (f *fanOut) take(reply wire.Reply) {
	if f.pending--; reply.Err == nil && reply.Response.Report != nil {
		f.add(reply.Node, reply.Response.Report)
		return
	}
	f.o.errs.addReply(reply)
	f.o.overloaded = f.o.overloaded || reply.Response.Status == wire.Overloaded
	f.backlog = f.backlog || errors.Is(reply.Err, wire.ErrBacklog)
}
