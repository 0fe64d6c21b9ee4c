package coordinator

import (
	"time"

	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// Copies describes how well the keys are replicated at one moment.
type Copies listmerge.Copies

// Copies asks the nodes which slots they hold, and summarizes how well the keys are replicated. It asks all nodes
// of the placement, even if they fail their health checks, and other nodes that may still hold slots. timeout is
// the time limit of these requests.
func (c *Coordinator) Copies(view *placement.View, timeout time.Duration) Copies {
	asked := time.Now()
	deadline := asked.Add(timeout)
	writer := listmerge.Writer{Quorum: c.opt.WriteQuorum, Timeout: c.timing.timeout}
	if c.clock != nil {
		writer.Now = c.clock.Now()
	}
	s := c.layouts.NewRound(view, c.quorum, c.opt.Only)
	answered := s.AskHolders(func(id, addr string, req *wire.Request, to chan<- wire.Reply) {
		c.peers.Send(id, addr, req, deadline, to)
	})
	out := Copies(s.Copies(writer))
	// Remember which nodes report a full disk. If the cluster status that is built from these answers says that writes
	// are refused for lack of space, this gateway then refuses the next write, in agreement with that status.
	for identity, a := range s.Parts {
		c.fullDisks.set(placement.NodeID(identity), a.DiskFull, asked)
		if a.Condition != nil && a.Condition.Growth != nil {
			for _, stop := range a.Condition.Growth.Stops {
				c.stops.note(placement.NodeID(identity), stop)
			}
		}
	}
	out.Answered = answered
	return out
}
