package historyquery

import (
	"context"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file lets a log reach back before the cluster began, when there were no keys. A client has to ask for that by
// ?or-founding, since an undo that was planned from such a log would delete all keys.

// newStoreLead is how long the history of a new store begins before its slots, at least: such a store lacks nothing, so
// it claims its retention period and an hour. After an upgrade both begin together, and after a gap or an eviction the
// history begins later.
const newStoreLead = 30 * time.Minute

// EmptyUntil reports whether the cluster is known to have stored nothing up to since, the start of a quorum's coverage.
//
// The placement's date can show that. The first replicas date their coverage one margin before they begin, empty.
// Retention, lost history and an adoption all move it past the founding, and a much earlier start means that nodes have
// brought data along. But -nodes has no such date, and nodes may begin late. Then the first nodes have to show it.
func (n *Nodes) EmptyUntil(ctx context.Context, since time.Time) bool {
	view := n.View()
	if view == nil {
		return false
	}
	if founded := view.Document().Founded; !since.After(founded) {
		return asof.BeginsAtFounding(since, founded, n.MaxSkew)
	}
	return view.Generation() == 0 && n.foundersWereEmpty(ctx, view, record.At(since))
}

// foundersWereEmpty reports whether each node retains all that it has ever stored, and nothing of that dates from until
// or earlier. A majority won't do: with -nodes, a node on a replaced disk looks like one that has started late.
func (n *Nodes) foundersWereEmpty(ctx context.Context, view *placement.View, until record.Version) bool {
	if len(view.Down()) > 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	q := asof.Query{Most: 1, Placement: view.Generation()} // without To, nodes only report their coverage
	r := newRound(view, q, n.Self, shuffled(view.Nodes(), n.Random))
	for _, m := range r.nodes {
		identity := placement.Identity(m.ID, m.Disk)
		a, err := n.Ask(ctx, m, q)
		if err != nil || !retainsAll(view, identity, a) {
			return false
		}
		r.Answers[identity] = a
	}
	if covered, ok := r.Known(); !ok || until.After(covered) { // an adoption, of which nodes know nothing
		return false
	}
	q.To = until
	for _, m := range r.nodes {
		for next := new(asof.Place); next != nil; {
			q.After = *next
			a, err := n.Ask(ctx, m, q)
			if err != nil || len(a.Lines) > 0 || !retainsAll(view, placement.Identity(m.ID, m.Disk), a) {
				return false
			}
			next = a.Next
		}
	}
	return true
}

// retainsAll reports whether a node has begun its slots in a new store, whose history is still complete.
func retainsAll(view *placement.View, identity string, a *asof.Answer) bool {
	for slot := range hashring.Slots {
		if view.ReplicaSet(slot).Has(identity) && a.Late[slot].Sub(a.Since) < newStoreLead {
			return false
		}
	}
	return !a.Since.IsZero()
}
