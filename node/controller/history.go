package controller

import (
	"context"
	"slices"
	"time"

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

// waitsForBackfills reports whether a change still waits for backfills that it has waited for since a time. The handoff
// before them may take hours, and doesn't count while it makes progress.
func (s *state) waitsForBackfills(since time.Time) bool {
	return s.now.Sub(since) < backfillWait || s.now.Sub(s.moved) < backfillWait
}

// evictionDelay is the factor by which -rebalance-after grows while backfillingAfterPlannedChange.
const evictionDelay = 10

// backfillingAfterPlannedChange returns the nodes that copy history, unless the last change has replaced lost copies.
// An eviction would take away replicas that they copy from, so a reboot must not cause one. After a loss, copies of
// the current values come first.
func (s *state) backfillingAfterPlannedChange() (ids []string) {
	if len(s.stored.Log) == 0 || slices.ContainsFunc(s.stored.Log[0].Nodes, func(n placement.Node) bool {
		return !s.stored.Has(n.ID, n.Disk) && !s.stored.HasLeft(placement.Identity(n.ID, n.Disk))
	}) {
		return nil
	}
	for _, n := range s.stored.Nodes {
		if s.progress[n.ID].CopiesPast {
			ids = append(ids, n.ID)
		}
	}
	return ids
}
