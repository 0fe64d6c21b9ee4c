package coordinator

import (
	"time"

	"ringkv/gateway/internal/merge"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// Copies says how safe the keys are at this moment.
type Copies merge.Copies

// Copies asks the nodes what they hold: all of the placement, also if they fail their checks, and
// others that may still hold slots. It waits no longer than timeout for their answers.
func (c *Coordinator) Copies(view *placement.View, timeout time.Duration) Copies {
	asked := time.Now()
	deadline := asked.Add(timeout)
	writer := merge.Writer{Quorum: c.opt.WriteQuorum, Timeout: c.timing.timeout}
	if c.clock != nil {
		writer.Now = c.clock.Now()
	}
	s := merge.NewRound(view, c.quorum, c.opt.Only)
	answered := s.AskHolders(func(id, addr string, req *wire.Request, to chan<- wire.Reply) {
		c.peers.Send(id, addr, req, deadline, to)
	})
	out := Copies(s.Copies(writer))
	for identity, a := range s.Parts { // so that the next write is refused if the status says so
		c.full.set(placement.NodeID(identity), a.DiskFull, asked)
	}
	out.Answered = answered
	return out
}
