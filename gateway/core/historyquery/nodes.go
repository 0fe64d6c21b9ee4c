package historyquery

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
)

// Nodes is a Source that queries the nodes of the cluster. It asks just enough of them for a quorum
// of every slot, and hedges to the others if those fail or are slow. It returns as soon as a quorum
// covers the query: see asof.Union. All fields but Self, MaxSkew and Silent are required.
type Nodes struct {
	View    func() *placement.View // returns nil until a placement is known
	Ask     func(context.Context, placement.Member, asof.Query) (*asof.Answer, error)
	Timeout time.Duration  // limit for one attempt at a page; a scan may take two
	Random  func() float64 // in [0,1), for jitter and the order of nodes
	Self    string         // id of the local node, which is asked last; empty in a gateway
	MaxSkew time.Duration  // -max-clock-skew, or zero for the default: see asof.Margin
	// Silent is wire.Pool.Silent. Such nodes are asked last, and waited for only if the others can't answer.
	Silent func(node string) bool

	misses missLog
}

// New returns the Nodes of a cluster. A node has to set Self, too.
func New(c nodeclient.Cluster, timeout, maxSkew time.Duration) *Nodes {
	return &Nodes{View: c.View, Ask: c.Past, Silent: c.Silent, Timeout: timeout, MaxSkew: maxSkew, Random: rand.Float64}
}

const (
	// A node that fails, or is catching up, is retried with a backoff between these limits.
	minBackoff = 200 * time.Millisecond
	maxBackoff = 2 * time.Second
	// maxFailures consecutive failures mean that a node is down. They take up to 3 s.
	maxFailures = 5
	// hedgeAfter is how long the initial nodes have before the remaining ones are asked.
	hedgeAfter = 100 * time.Millisecond
	// stragglerWait is how long a quorum waits for other nodes that may have a better answer. It
	// doesn't apply if the quorum fails to cover a read: the others may still be reading, and asof.TooOld
	// would be wrong.
	stragglerWait = time.Second
)

// errPlacementChanged restarts a query under the new placement.
var errPlacementChanged = errors.New("the placement has changed")

var errCatchingUp = &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true,
	Detail: "this history is on nodes that are catching up with a rebalance: try again later"}

// Changes implements Source.
func (n *Nodes) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	lines, next, err := n.storedChanges(ctx, q)
	if err == nil {
		lines, err = n.resolveVoids(ctx, q, lines)
	}
	if err != nil {
		return nil, nil, err
	}
	return lines, next, nil
}

// storedChanges returns one page as the nodes have stored it, with its voids.
func (n *Nodes) storedChanges(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	if q.Scan && q.Values && q.Largest == 0 && q.Filter == "" {
		p, err := n.scanPage(ctx, q)
		if !errors.Is(err, errValuesMissing) && !errors.Is(err, errPlacementChanged) {
			return p.lines, p.next, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	p, err := n.queryPage(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	return n.confirm(ctx, q, p)
}

// queryPage gets one page from a quorum, and starts over if the placement changes meanwhile.
func (n *Nodes) queryPage(ctx context.Context, q asof.Query) (page, error) {
	for {
		view := n.View()
		if view == nil {
			return page{}, &coordinator.Error{Err: coordinator.ErrNoRing, NoEffect: true,
				Detail: "no nodes are known yet: wait until they pass checks, or see /health-check"}
		}
		r := newRound(view, q, n.Self, n.silentLast(shuffled(view.Nodes(), n.Random)))
		p, err := n.queryQuorum(ctx, r)
		if errors.Is(err, errPlacementChanged) {
			continue
		}
		// One repeat is enough: a deletion that the first round hasn't met has committed after the query began.
		if err != nil || q.Deletions != nil {
			return p, err
		}
		if q.Deletions = r.missedDeletions(); q.Deletions == nil {
			return p, nil
		}
	}
}

// queryQuorum queries the nodes of one placement. The first quorum may not cover the query, or have
// damaged lines. Then it waits for the other nodes, which may make up for that: see stragglerWait.
func (n *Nodes) queryQuorum(ctx context.Context, r *round) (page, error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	q := r.Query
	r.MaxSkew = n.MaxSkew
	replies, hedged := make(chan reply), make(chan struct{})
	hedge := sync.OnceFunc(func() { close(hedged) })
	for i, m := range r.nodes {
		asking.Go(func() {
			if i >= r.initialFanout {
				select {
				case <-hedged:
				case <-ctx.Done():
				}
			}
			n.pollNode(ctx, m, r.queryFor(m), replies)
		})
	}
	hedgeTimer := time.AfterFunc(hedgeAfter, hedge)
	defer hedgeTimer.Stop()
	var slow, senderOverdue <-chan time.Time
	if len(r.silentSenders) > 0 {
		senderOverdue = time.After(senderWait)
	}
	stopWaiting := false // set once a bare quorum has to do
	for n.View().Generation() == q.Placement {
		quorum, covered := r.check()
		last := stopWaiting || !r.awaitsPassingNode()
		switch {
		case !quorum && (len(r.pending) == 0 || ctx.Err() != nil):
			return page{}, r.failure()
		case !quorum:
		case senderOverdue != nil && len(r.silentSenders) > 0 && ctx.Err() == nil:
		case covered && q.AllNodes && !last && n.awaitsFirstReply(r):
		case covered && q.AllNodes && !r.hasAllAnswers():
			return page{}, asof.ErrUnanswered
		case covered && (last || len(r.damaged) == 0):
			p := merge(&r.Union)
			if slices.ContainsFunc(p.lines, func(l asof.Line) bool { return !r.IsSettled(l) }) {
				return page{}, asof.ErrUnsettled
			}
			r.damaged = damagedKeysOf(p)
			if last || len(r.damaged) == 0 {
				return p, nil
			}
		case last && !q.To.IsZero() && r.mayYetCover():
			return page{}, errCatchingUp
		case last, q.To.IsZero() && n.awaitsOnlySilentNodes(r) && !r.mayReachMuchFurther(time.Now()):
			return page{}, r.tooOld()
		}
		if quorum && slow == nil && (covered || q.To.IsZero()) {
			slow = time.After(stragglerWait)
		}
		if r.replyCount >= r.initialFanout {
			hedge()
		}
		select {
		case reply := <-replies:
			r.take(reply)
		case <-senderOverdue:
			senderOverdue = nil
		case <-slow:
			stopWaiting = true
		case <-ctx.Done():
			stopWaiting = true
		}
	}
	return page{}, errPlacementChanged
}

// awaitsOnlySilentNodes reports whether all nodes that are still polled are known to be slow, or fail their checks.
func (n *Nodes) awaitsOnlySilentNodes(r *round) bool {
	for id, passing := range r.pending {
		if passing && !n.isSilent(id) {
			return false
		}
	}
	return true
}

// awaitsFirstReply reports whether one of the initial nodes has yet to reply, and isn't known to be slow or down.
func (n *Nodes) awaitsFirstReply(r *round) bool {
	return slices.ContainsFunc(r.nodes[:r.initialFanout], func(m placement.Member) bool {
		_, hasReplied := r.overloaded[placement.Identity(m.ID, m.Disk)]
		return !hasReplied && r.pending[m.ID] && !n.isSilent(m.ID)
	})
}

func (n *Nodes) isSilent(node string) bool { return n.Silent != nil && n.Silent(node) }

// silentLast returns the nodes with those that are known to be slow behind the others.
func (n *Nodes) silentLast(nodes []placement.RingNode) []placement.RingNode {
	var responsive, silent []placement.RingNode
	for _, node := range nodes {
		if n.isSilent(node.ID) {
			silent = append(silent, node)
		} else {
			responsive = append(responsive, node)
		}
	}
	return append(responsive, silent...)
}

// A reply is a node's answer, or its error.
type reply struct {
	node   placement.Member
	answer *asof.Answer
	err    error
	last   bool // the node isn't asked again
}

// pollNode repeats the query to one node until that is in sync with all of its slots, counts as
// down, or ctx is done.
func (n *Nodes) pollNode(
	ctx context.Context, m placement.Member, q asof.Query, replies chan<- reply,
) {
	pause := poll.Backoff{First: minBackoff, Last: maxBackoff, Random: n.Random}
	for failed := 0; ctx.Err() == nil; poll.Pause(ctx, pause.Next()) {
		r := reply{node: m}
		if r.answer, r.err = n.Ask(ctx, m, q); r.err != nil {
			if ctx.Err() != nil { // not the node's fault, so its last reply stands
				return
			}
			failed++
			r.last = failed == maxFailures
		} else {
			failed = 0
			r.last = r.answer.Same && len(r.answer.Others) == 0
		}
		select {
		case replies <- r:
		case <-ctx.Done():
		}
		if r.last {
			return
		}
	}
}

// A round is the state of one query to the nodes of one placement.
type round struct {
	progress
	view    *placement.View
	damaged damagedKeys // what remains of those of the last merge

	nodes []placement.Member // the nodes to ask; those that fail their checks come last
	// initialFanout is the number of nodes asked before hedging. They are a majority of each slot.
	initialFanout int
	replyCount    int
	pending       map[string]bool   // nodes that are still polled, by id: whether each passes its checks
	notes         map[string]string // why a node doesn't count for all of its slots, by node id

	overloaded map[string]bool // whether a node last replied ErrOverloaded, by identity
	down       bool            // some node fails its checks, or has failed in another way

	// In a scan, valueSlots has the slots whose values each node sends, and silentSenders has the nodes among these that
	// have yet to reply. Both are by node id.
	valueSlots    map[string]*asof.Slots
	silentSenders map[string]bool
}

// shuffled puts nodes in a random order, to spread the load.
func shuffled(nodes []placement.RingNode, random func() float64) []placement.RingNode {
	for i := range nodes {
		j := i + int(random()*float64(len(nodes)-i))
		nodes[i], nodes[j] = nodes[j], nodes[i]
	}
	return nodes
}

// newRound prepares a query. up has the nodes that pass their checks, in the order in which they are asked.
func newRound(view *placement.View, q asof.Query, self string, up []placement.RingNode) *round {
	q.Placement = view.Generation()
	r := &round{view: view, pending: map[string]bool{}, notes: map[string]string{}, overloaded: map[string]bool{}}
	r.Union = asof.NewUnion(view, q)
	spare := len(view.Replicas(0)) - len(view.Replicas(0))/2 - 1
	var reserve []placement.Member // nodes that help only while replicas have yet to backfill
	isReplica, isKeeper := func(string) bool { return true }, func(string) bool { return true }
	if q.Key != "" {
		slot := hashring.SlotOf(q.Key)
		keepers := view.HistoryKeepers(slot)
		isReplica, isKeeper = view.ReplicaSet(slot).Has, func(id string) bool { return slices.Contains(keepers, id) }
	}
	for _, n := range slices.Concat(up, view.Down()) {
		identity := placement.Identity(n.ID, n.Disk)
		m := placement.Member{ID: n.ID, Addr: n.Addr, Disk: n.Disk}
		switch {
		case !isReplica(identity):
			if isKeeper(identity) && n.Since.IsZero() {
				reserve = append(reserve, m)
			}
		case n.ID == self:
			spare, reserve = spare-1, append(reserve, m)
		case n.Addr == "":
			r.notes[n.ID], r.down = "is not registered in Consul", true
		default:
			r.notes[n.ID] = "does not answer"
			r.nodes = append(r.nodes, m)
			r.pending[n.ID] = n.Since.IsZero()
			r.down = r.down || !n.Since.IsZero()
		}
	}
	if q.AllNodes {
		spare = 0
	}
	r.initialFanout = len(r.nodes) - max(0, spare)
	for _, m := range view.FormerMembers() {
		if isKeeper(placement.Identity(m.ID, m.Disk)) {
			reserve = append(reserve, m)
		}
	}
	for _, m := range reserve {
		r.nodes, r.pending[m.ID] = append(r.nodes, m), true
	}
	return r
}

// missedDeletions returns the recursive deletes that only some of the answers show.
func (r *round) missedDeletions() []record.Version {
	var reports [][]record.Version
	for _, a := range r.Answers {
		reports = append(reports, a.Deletions)
	}
	return record.DeletionsNotInAll(reports)
}

// hasAllAnswers reports whether each node of the placement has answered.
func (r *round) hasAllAnswers() bool {
	return !slices.ContainsFunc(r.view.Document().Nodes, func(n placement.Node) bool {
		return r.Answers[placement.Identity(n.ID, n.Disk)] == nil
	})
}

// awaitsPassingNode reports whether a node that passes its checks is still polled.
func (r *round) awaitsPassingNode() bool {
	for _, passing := range r.pending {
		if passing {
			return true
		}
	}
	return false
}

func (r *round) take(reply reply) {
	id, a := reply.node.ID, reply.answer
	identity := placement.Identity(id, reply.node.Disk)
	r.replyCount++
	delete(r.silentSenders, id)
	r.overloaded[identity] = errors.Is(reply.err, limits.ErrOverloaded)
	if reply.last {
		delete(r.pending, id)
	}
	if reply.err != nil {
		r.down = r.down || !r.overloaded[identity]
		if e, ok := errors.AsType[*url.Error](reply.err); ok { // its text would repeat the whole query
			reply.err = e.Err
		}
		r.notes[id] = "fails: " + reply.err.Error()
		return
	}
	if old := r.Answers[identity]; old != nil {
		r.damaged.drop(old)
	}
	r.damaged.drop(a)
	r.add(identity, a)
	switch {
	case !a.Same:
		r.notes[id] = "knows another placement"
	case len(a.Others) > 0:
		r.notes[id] = "is catching up"
	default:
		delete(r.notes, id)
	}
}

// refusedQuorum returns the ids of the overloaded nodes, if their answers would complete a quorum.
// While no node is down, one that hasn't replied yet counts as overloaded: it passes its checks.
func (r *round) refusedQuorum() (ids []string) {
	u := r.Union
	u.Answers = maps.Clone(u.Answers)
	for _, m := range r.nodes {
		identity := placement.Identity(m.ID, m.Disk)
		if overloaded, replied := r.overloaded[identity]; overloaded || (!replied && !r.down) {
			u.Answers[identity], ids = &asof.Answer{Same: true}, append(ids, m.ID)
		}
	}
	if _, quorum := u.Known(); !quorum {
		return nil
	}
	slices.Sort(ids)
	return ids
}

// failure returns the error of a round without a quorum. It names each missing node, and the
// reason.
func (r *round) failure() error {
	if busy := r.refusedQuorum(); len(busy) > 0 {
		return &coordinator.Error{Err: limits.ErrOverloaded, NoEffect: true,
			Detail: "too many history queries are waiting on " + strings.Join(busy, ", ") +
				": try again in a moment"}
	}
	var said []string
	for _, id := range slices.Sorted(maps.Keys(r.notes)) {
		said = append(said, id+" "+r.notes[id])
	}
	return &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true,
		Detail: "no quorum for this history query: " + strings.Join(said, ", ") +
			". Start the nodes that are down. If slots are moving, try again later"}
}
