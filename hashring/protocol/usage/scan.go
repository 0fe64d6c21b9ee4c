package usage

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"golang.org/x/sync/semaphore"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

const (
	queryTimeout       = 5 * time.Second // limits the wait for one node's answer
	maxConcurrentNodes = 16
	// maxConcurrentRanges bounds the memory for answers, and the share of the nodes' CPUs.
	maxConcurrentRanges = 2
	// attempts is how often a range is tried. A write in progress or a lagging replica makes an
	// attempt fail. The next attempt leaves out other nodes.
	attempts = 3
)

// Nodes queries the nodes of a cluster for their sums. It is safe for concurrent use.
type Nodes struct {
	view   func() *placement.View
	silent func(node string) bool
	query  func(context.Context, placement.Member, Query) (*Answer, error)
	turns  *semaphore.Weighted // enforces maxConcurrentRanges
}

// NewNodes returns Nodes for the members of view, which returns nil while no placement is known. silent is
// wire.Pool.Silent, or nil. Such nodes are the first to be left out.
func NewNodes(view func() *placement.View, silent func(node string) bool,
	query func(context.Context, placement.Member, Query) (*Answer, error)) *Nodes {
	return &Nodes{view: view, silent: silent, query: query, turns: semaphore.NewWeighted(maxConcurrentRanges)}
}

// A Scan goes through the keys of one prefix, range by range. It is for one goroutine.
type Scan struct {
	nodes    *Nodes
	prefix   string
	failed   map[string]bool // ids of nodes that are out of reach or moving data
	rotation int             // selects the healthy nodes to leave out; advances after a failure
}

// Scan begins a scan.
func (n *Nodes) Scan(prefix string) *Scan {
	return &Scan{nodes: n, prefix: prefix, failed: map[string]bool{}}
}

// Next returns the sums of the range that begins after a key. They are of values that a quorum
// holds, so none is older than what was acknowledged before the call. It returns nil if the nodes
// can't show that. Then the caller reads some keys itself, and may call Next for those after them.
func (s *Scan) Next(ctx context.Context, after string) *Answer {
	if s.nodes.turns.Acquire(ctx, 1) != nil {
		return nil
	}
	defer s.nodes.turns.Release(1)
	for range attempts {
		view := s.nodes.view()
		if view == nil {
			return nil
		}
		asked, without := s.choose(view)
		if len(asked) == 0 {
			return nil
		}
		sum := s.sum(ctx, asked, Query{Prefix: s.prefix, After: after, Generation: view.Generation(),
			Without: without})
		if sum != nil && sum.Balance == 0 {
			return sum
		}
		s.rotation++
	}
	return nil
}

// choose returns the nodes to query, the largest first, and the identities of the others. It leaves
// out so few that each slot keeps a majority. It returns no nodes if too many are unavailable.
func (s *Scan) choose(view *placement.View) (asked []placement.RingNode, without []string) {
	leaveOut := func(n placement.RingNode) {
		without = append(without, placement.Identity(n.ID, n.Disk))
	}
	for _, n := range view.Down() {
		leaveOut(n)
	}
	for _, n := range view.Nodes() {
		if s.failed[n.ID] {
			leaveOut(n)
		} else {
			asked = append(asked, n)
		}
	}
	spare := (len(view.Replicas(0)) - 1) / 2
	if len(without) > spare && !s.hasMajorities(view) {
		return nil, nil
	}
	for len(without) < spare {
		i := slices.IndexFunc(asked, func(n placement.RingNode) bool { return s.nodes.silent != nil && s.nodes.silent(n.ID) })
		if i < 0 {
			i = s.rotation % len(asked)
		}
		leaveOut(asked[i])
		asked = slices.Delete(asked, i, i+1)
	}
	slices.SortStableFunc(asked, func(a, b placement.RingNode) int { return b.Slots - a.Slots })
	return asked, without
}

// hasMajorities reports whether each slot has a majority of usable replicas, as it has if the others are in one zone.
func (s *Scan) hasMajorities(view *placement.View) bool {
	for slot := range hashring.Slots {
		replicas, usable := view.Replicas(slot), 0
		for _, r := range replicas {
			if r.Passing && !s.failed[r.ID] {
				usable++
			}
		}
		if usable <= len(replicas)/2 {
			return false
		}
	}
	return true
}

// sum adds up the answers of the nodes. The first chooses the range. It returns nil if one fails.
func (s *Scan) sum(ctx context.Context, asked []placement.RingNode, q Query) *Answer {
	answers := make([]*Answer, len(asked))
	q.First = true
	if answers[0] = s.nodes.queryNode(ctx, asked[0], q); answers[0] == nil {
		s.failed[asked[0].ID] = true
		return nil
	}
	q.First, q.Until = false, answers[0].Until
	var queries errgroup.Group
	queries.SetLimit(maxConcurrentNodes)
	for i := 1; i < len(asked); i++ {
		queries.Go(func() error { answers[i] = s.nodes.queryNode(ctx, asked[i], q); return nil })
	}
	_ = queries.Wait() // a failure is a nil answer
	for i, a := range answers {
		if a == nil {
			s.failed[asked[i].ID] = true
		}
	}
	if slices.Contains(answers, nil) {
		return nil
	}
	sum := &Answer{Until: q.Until}
	for _, a := range answers {
		sum.Folders, sum.Balance = append(sum.Folders, a.Folders...), sum.Balance+a.Balance
	}
	slices.SortFunc(sum.Folders, func(a, b Folder) int { return cmp.Compare(a.Name, b.Name) })
	return sum
}

// queryNode returns nil for any failure: the caller's own reads will name the cause, if it matters.
func (n *Nodes) queryNode(ctx context.Context, node placement.RingNode, q Query) *Answer {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	member := placement.Member{ID: node.ID, Disk: node.Disk, Addr: node.Addr}
	a, err := n.query(ctx, member, q)
	if err != nil {
		return nil
	}
	return a
}
