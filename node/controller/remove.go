package controller

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringkv/hashring/placement"
)

// A Loss is what removing nodes by force comes to.
type Loss struct {
	Lost       []string         `json:"lost"`       // identities of the removed nodes
	Generation uint64           `json:"generation"` // the first generation without them
	Nodes      int              `json:"nodes"`      // how many nodes remain
	Settled    bool             `json:"settled"`    // the others had caught up; if not, at worst
	Slots      placement.Losses `json:"slots"`
	Detail     string           `json:"detail"` // the result as a sentence
	Written    bool             `json:"written"`
	// NoRoom says which nodes lack how much room for the copies; empty if they fit.
	NoRoom string `json:"no_room,omitempty"`
	// Unrepaired has the ids of the remaining nodes with damaged records that aren't repaired yet. Slots counts such a
	// record as a copy, so its key may lose its latest write even if no slot loses anything.
	Unrepaired []string `json:"unrepaired,omitempty"`
}

// Remove takes nodes out of the placement whose data is gone for good. They are named by id or
// identity, and must not answer. Without write, it only tells what that would cost. The error is a
// *Refusal, or says why Consul failed.
func (c *Controller) Remove(
	ctx context.Context, named []string, write bool,
) (loss *Loss, err error) {
	err = c.change(ctx, func(s *state) (next *placement.Document, err error) {
		loss, next, err = s.remove(named)
		if !write {
			return nil, err
		}
		return next, err
	})
	if err != nil {
		return nil, err
	}
	loss.Written = write
	return loss, nil
}

// remove proposes the placement without the named nodes. Nodes that aren't in it yet come
// in: they are likely to have been started in place of the others.
func (s *state) remove(named []string) (*Loss, *placement.Document, error) {
	base, _ := s.newest()
	if base == nil {
		return nil, nil, refuse("there is no placement yet, and no node to remove from it")
	}
	lost, err := s.identify(base, named)
	if err != nil {
		return nil, nil, err
	}
	nodes, missing, settled := map[string]placement.Node{}, s.missing(base), true
	var unheard, unrepaired, joined, removed []string
	for _, n := range base.Nodes {
		if slices.Contains(lost, placement.Identity(n.ID, n.Disk)) {
			continue
		}
		nodes[n.ID] = n
		if slices.Contains(missing, n.ID) {
			unheard = append(unheard, n.ID)
		}
		if s.unrepaired[n.ID] > 0 {
			unrepaired = append(unrepaired, n.ID)
		}
		settled = settled && s.caughtUp(base, n.ID)
	}
	switch {
	case len(unheard) > 0 && s.behind():
		return nil, nil, refuse("%s, and these nodes may know a later one: %s; start them, "+
			"or name them as well", s.lost(base), names(unheard))
	case 2*len(unheard) > len(nodes): // Consul may have been restored from an old snapshot
		return nil, nil, refuse("most of the other nodes don't answer, and may know a later "+
			"placement: %s; start them, or name them as well", names(unheard))
	}
	allLost := len(nodes) == 0 // then no node is left that could confirm a new one
	for _, c := range s.present {
		unfit := s.unfit(c)
		fits := unfit == nil || (allLost && unfit == errUnconfirmed)
		if _, there := nodes[c.ID]; !there && fits && base.Admits(c.Member) && !base.Departed(c.identity()) {
			nodes[c.ID], joined = c.node(), append(joined, c.ID)
		}
	}
	if len(nodes) == 0 {
		return nil, nil, refuse("no node would be left: start new nodes first")
	}
	for _, identity := range lost {
		removed = append(removed, placement.NodeID(identity))
	}
	why := sentence(removed, " removed by force", joined, " joined")
	next, err := placement.NextLost(base, slices.Collect(maps.Values(nodes)), lost, why)
	if err == nil {
		next, err = next.Above(s.promised())
	}
	if err != nil {
		return nil, nil, err
	}
	slots := base.Losses(lost, settled)
	detail := cost(slots, settled, unrepaired)
	if allLost {
		next.Closed = true
		detail += ". No node with data is left, so the cluster then serves no keys until ringkv restore has run"
	}
	lacking := s.noRoom(next.Nodes)
	if lacking != "" { // no refusal: this may be the only way to a quorum
		detail += ". The other nodes have no room for the copies (" + lacking + "): add a node first"
	}
	return &Loss{
		Lost: lost, Generation: next.Generation, Nodes: len(next.Nodes),
		Settled: settled, Slots: slots, Detail: detail, NoRoom: lacking, Unrepaired: unrepaired,
	}, next, nil
}

// identify returns the identities of the named nodes. An id without a disk means all its disks that
// don't answer.
func (s *state) identify(d *placement.Document, named []string) (lost []string, err error) {
	answers := map[string]bool{}
	for _, c := range s.present {
		answers[c.identity()] = true
	}
	for _, name := range named {
		id, _, whole := strings.Cut(name, "/")
		known := slices.DeleteFunc(d.Identities(id),
			func(identity string) bool { return whole && identity != name })
		absent := slices.DeleteFunc(slices.Clone(known),
			func(identity string) bool { return answers[identity] || s.reached(identity) })
		switch {
		case len(known) == 0:
			return nil, refuse("the placement doesn't know %s: ringkv status lists all nodes", name)
		case len(absent) == 0:
			return nil, refuse("node %s answers, so its data isn't lost: stop it first, "+
				"or let it leave (kvnode leave there)", id)
		}
		for _, identity := range absent {
			if !slices.Contains(lost, identity) && !d.IsLost(identity) {
				lost = append(lost, identity)
			}
		}
	}
	if len(lost) == 0 {
		return nil, refuse("these nodes were removed already")
	}
	return lost, nil
}

// cost says what the loss means.
func cost(slots placement.Losses, settled bool, unrepaired []string) string {
	if len(unrepaired) == 0 {
		return costOfSlots(slots, settled)
	}
	damage := "damaged records on " + names(unrepaired) + " aren't repaired yet, and their keys take the value of an " +
		"intact copy, which may lack the latest write"
	if slots.Short+slots.Empty > 0 {
		return costOfSlots(slots, settled) + ". Also, " + damage
	}
	return "acknowledged writes may be lost: " + damage + ". If a disk can be saved, start its node instead. " +
		`Otherwise check the keys that the log names in "can't repair key" afterwards`
}

// costOfSlots says what the loss means if all remaining records are intact.
func costOfSlots(slots placement.Losses, settled bool) string {
	if slots.Short+slots.Empty == 0 {
		return fmt.Sprintf("no slot loses anything: enough copies are left of all %d", slots.Whole)
	}
	worst := ""
	if !settled {
		worst = " at worst, as not all nodes have caught up"
	}
	return fmt.Sprintf("acknowledged writes may be lost%s: %d slots keep copies that may lack the "+
		"latest writes, %d slots begin empty, and %d slots lose nothing. If a disk can be saved, "+
		"start its node instead. Otherwise the slots that lose something lose their history, so undo can't go back "+
		"before the removal", worst, slots.Short, slots.Empty, slots.Whole)
}
