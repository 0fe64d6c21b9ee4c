package coordinator

import (
	"time"

	"ringkv/gateway/internal/coverage"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// Copies says how safe the keys are at this moment.
type Copies coverage.Copies

// Copies asks the nodes what they hold: all of the placement, also if they fail their checks, and
// others that may still hold slots. It waits no longer than timeout for their answers.
func (c *Coordinator) Copies(view *placement.View, timeout time.Duration) Copies {
	doc := view.Document()
	ids, addrs, unwell := coverage.Holders(view)
	replies := make(chan wire.Reply, len(ids))
	deadline := time.Now().Add(timeout)
	for _, id := range ids {
		c.peers.Send(id, addrs[id], &wire.Request{Op: wire.OpList, Limit: 1, HeadOnly: true,
			Generation: view.Generation(), List: wire.ListOptions{DiskState: true}}, deadline, replies)
	}
	s, answered := coverage.New(view, c.quorum, c.opt.Only), map[string]bool{}
	for range ids { // every request gets a reply, at the latest just after the deadline
		reply := <-replies
		report := reply.Response.Report
		if reply.Err != nil || report == nil {
			continue
		}
		if known := doc.Identities(reply.Node); len(known) > 0 && known[0] == report.Node {
			answered[reply.Node] = true
		}
		if !unwell[report.Node] { // a node whose disk has failed still lists keys from memory
			s.Add(report)
		}
	}
	out := Copies(s.Copies(c.opt.WriteQuorum))
	out.Answered = answered
	return out
}
