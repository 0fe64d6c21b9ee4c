package historyquery

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
)

// This file reads the pages of a backup so that each value comes from one disk. A quorum still sends the versions, which
// it finds in its indexes:
//
//	a, the sender of x and y:   x at 13:58 = "on"   y at 12:01 = "1"
//	b:                          x at 13:58          y at 12:01
//
// A slot has the same sender on every page, so what the kernel has read ahead there gets used. If a sender fails, or lacks
// a version that wins, the page is read again with the values of a whole quorum, and the next pages prefer other senders.

// senderWait is how long a page waits for its senders. On a slow disk, a page of scattered values takes seconds, and asking
// more nodes would only keep their disks busy, too.
const senderWait = 10 * time.Second

var errValuesMissing = errors.New("the senders haven't sent all values of the page")

// scanPage reads a page with one sender for each slot. After errValuesMissing or errPlacementChanged, the caller has to
// read it in the ordinary way.
func (n *Nodes) scanPage(ctx context.Context, q asof.Query) (page, error) {
	view := n.View()
	if view == nil {
		return page{}, errPlacementChanged
	}
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	sameOnEveryPage := rand.New(rand.NewPCG(q.From.HLC, 0))
	up := shuffled(view.Nodes(), sameOnEveryPage.Float64)
	n.misses.moveLast(up)
	r := newRound(view, q, n.Self, n.silentLast(up))
	r.chooseSenders()
	p, err := n.queryQuorum(ctx, r)
	if err != nil {
		return page{}, err
	}
	if r.missedDeletions() != nil {
		return page{}, errValuesMissing
	}
	var missed []string
	for id, slots := range r.valueSlots {
		isMissed := func(l asof.Line) bool { return l.OmitsValue() && slots.Has(hashring.SlotOf(l.Key)) }
		if r.silentSenders[id] || slices.ContainsFunc(p.lines, isMissed) {
			missed = append(missed, id)
		}
	}
	n.misses.add(missed)
	if slices.ContainsFunc(p.lines, func(l asof.Line) bool { return l.OmitsValue() }) {
		return page{}, errValuesMissing
	}
	return p, nil
}

// chooseSenders gives each slot to the first of its replicas that the round asks.
func (r *round) chooseSenders() {
	r.valueSlots, r.silentSenders = map[string]*asof.Slots{}, map[string]bool{}
	rank := map[string]int{}
	for i, m := range slices.Backward(r.nodes) {
		rank[placement.Identity(m.ID, m.Disk)] = i
	}
	for slot := range hashring.Slots {
		first := len(r.nodes)
		for _, identity := range r.Replicas(slot) {
			if i, isAsked := rank[identity]; isAsked {
				first = min(first, i)
			}
		}
		if first == len(r.nodes) {
			continue
		}
		id := r.nodes[first].ID
		if r.valueSlots[id] == nil {
			r.valueSlots[id], r.silentSenders[id] = new(asof.Slots), true
		}
		r.valueSlots[id].Add(slot)
	}
}

// queryFor returns the round's query as one node gets it.
func (r *round) queryFor(m placement.Member) asof.Query {
	q := r.Query
	if r.valueSlots != nil {
		q.ShareValues(*cmp.Or(r.valueSlots[m.ID], new(asof.Slots)))
	}
	return q
}

// maxMisses bounds a missLog, since nodes come and go.
const maxMisses = 64

// A missLog remembers the nodes that have failed as senders. It is safe for concurrent use.
type missLog struct {
	mu sync.Mutex
	// ids has each such node once, in the order of their last failures.
	ids []string
}

func (m *missLog) add(ids []string) {
	slices.Sort(ids)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ids = slices.DeleteFunc(m.ids, func(id string) bool { return slices.Contains(ids, id) })
	m.ids = append(m.ids, ids...)
	m.ids = m.ids[max(0, len(m.ids)-maxMisses):]
}

// moveLast moves the nodes that have failed behind the others, and the latest of them to the end.
func (m *missLog) moveLast(nodes []placement.RingNode) {
	m.mu.Lock()
	defer m.mu.Unlock()
	slices.SortStableFunc(nodes, func(a, b placement.RingNode) int { return slices.Index(m.ids, a.ID) - slices.Index(m.ids, b.ID) })
}
