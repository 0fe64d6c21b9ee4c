package controller

import (
	"context"
	"slices"

	"ringkv/gateway/nodeclient"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// backfillingFromHere returns the nodes that may still need this node's history, now that it has left doc. A node that
// doesn't answer counts as one of them.
func (c *Controller) backfillingFromHere(ctx context.Context, doc *placement.Document) (ids []string) {
	snap := c.o.Members.Snapshot()
	if snap == nil {
		return nil
	}
	view, err := placement.NewView(doc, snap)
	if err != nil {
		return nil
	}
	successors := map[string]bool{}
	for slot := range hashring.Slots {
		if slices.Contains(view.HistoryKeepers(slot), placement.Identity(c.o.ID, c.o.Disk)) {
			for _, identity := range view.ReplicaSet(slot).Nodes {
				successors[placement.NodeID(identity)] = true
			}
		}
	}
	asked := slices.DeleteFunc(snap.Answering(), func(m placement.Member) bool { return !successors[m.ID] })
	answers := nodeclient.AskAll(ctx, asked, c.o.Progress)
	for _, n := range doc.Nodes {
		if p, ok := answers[n.ID]; successors[n.ID] && (!ok || p.CopiesPast) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}
