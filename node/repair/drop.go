package repair

import (
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// drop frees slots that this node holds something of and doesn't own any more. Others may still
// need what it holds: so a slot stays until each member of its replica set has said itself that it
// is in sync. They are of this node's cluster, since a node follows and reaches no other one. For
// its history, the slot also stays until they have backfilled, or until this node's disk is full.
//
// A node that was removed by force frees nothing. The others are in sync without its data then, and it
// may have the last copy.
func drop(ctx context.Context, r *replica.Replica, nodes ProgressAsker) error {
	view := r.View()
	if view == nil || r.Lost(r.Self()) {
		return nil
	}
	held := map[int]*placement.ReplicaSet{}
	members := map[string]bool{}
	var g errgroup.Group
	g.SetLimit(64) // concurrent commands share one group commit
	for number := range hashring.Slots {
		set, s := view.ReplicaSet(number), r.State(number)
		if s == nil || (set.Has(r.Self()) && s.Promised.Epoch < set.Epoch) || !holds(r, number) {
			continue
		}
		if s.Promised.Epoch < set.Epoch { // no request will make this node promise the new set
			g.Go(func() error { return r.Promise(ctx, number, set) })
		} else if !s.Promised.Has(r.Self()) {
			held[number] = s.Promised
			for _, identity := range s.Promised.Nodes {
				members[identity] = true
			}
		}
	}
	told, problem := statuses(ctx, r, members)
	backfilled := sync.OnceValue(func() map[string]bool { return backfilledNodes(ctx, view, members, nodes) })
	isBackfilling := func(identity string) bool { return !backfilled()[placement.NodeID(identity)] }
	for number, set := range held {
		inSync := 0
		for _, identity := range set.Nodes {
			if status, ok := told.of(pair{number, identity}); ok && status.InSync >= set.Epoch {
				inSync++
			}
		}
		if inSync < len(set.Nodes) ||
			(nodes != nil && r.KeepsHistory(number) && !r.DiskFull() && slices.ContainsFunc(set.Nodes, isBackfilling)) {
			continue
		}
		g.Go(func() error { return r.Drop(ctx, number, set) })
	}
	if err := g.Wait(); err != nil && !errors.Is(err, replica.ErrOldEpoch) {
		return err
	}
	return problem
}

// backfilledNodes returns the ids of those among identities that say that they have all history that they can get.
func backfilledNodes(ctx context.Context, view *placement.View, identities map[string]bool,
	nodes ProgressAsker) map[string]bool {
	asked := slices.DeleteFunc(membersOf(view), func(m placement.Member) bool {
		return !identities[placement.Identity(m.ID, m.Disk)]
	})
	done := map[string]bool{}
	for id, p := range nodeclient.AskAll(ctx, asked, nodes.Progress) {
		done[id] = p.Generation >= view.Generation() && !p.CopiesPast
	}
	return done
}

// holds reports whether there is anything to forget of a slot.
func holds(r *replica.Replica, number int) (found bool) {
	if s := r.State(number); s.InSync != nil || len(s.History) > 1 {
		return true
	}
	err := r.Store().Heads(number, "", func(string, store.Head) bool { found = true; return false })
	return found || err != nil
}
