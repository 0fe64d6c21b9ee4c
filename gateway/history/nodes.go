package history

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
)

// Nodes is a Source that asks the nodes of the cluster: as many as it takes if they are well, and
// soon the others if they aren't. It returns as soon as their answers are complete: see past.Union.
// All fields have to be set.
type Nodes struct {
	View    func() *placement.View // who holds what; nil while nobody knows
	Ask     func(context.Context, placement.Member, past.Query) (*past.Answer, error)
	Timeout time.Duration  // of one call of Changes
	Random  func() float64 // in [0,1)
	Self    string         // a node that asks the others, and not itself; empty for a gateway
}

const (
	// A node that fails, or is catching up, is asked again. These are the limits of the pauses.
	firstPause = 200 * time.Millisecond
	lastPause  = 2 * time.Second
	// failures is how many of them in a row mean that a node is down. It takes up to 3 s.
	failures = 5
	// restAfter is when more nodes than enough are asked.
	restAfter = 100 * time.Millisecond
	// patience is how long a quorum waits for other nodes that may know more. It takes more if the
	// quorum knows too little: they may still be reading, and "too old" would be wrong.
	patience = time.Second
)

// errMoved says that there is another placement by now.
var errMoved = errors.New("the placement has changed")

// Changes implements Source.
func (n *Nodes) Changes(ctx context.Context, q past.Query) ([]past.Line, *past.Place, error) {
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	p, err := n.page(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	return n.confirm(ctx, q, p)
}

// page asks the nodes, and again if the placement changes meanwhile.
func (n *Nodes) page(ctx context.Context, q past.Query) (page, error) {
	for {
		view := n.View()
		if view == nil {
			return page{}, &coordinator.Error{Err: coordinator.ErrNoRing, NoEffect: true,
				Detail: "no nodes are known yet: wait until they pass checks, or see /health-check"}
		}
		q.Placement = view.Generation()
		p, err := n.changes(ctx, view, q)
		if !errors.Is(err, errMoved) {
			return p, err
		}
	}
}

// changes asks the nodes of one placement. A quorum may be in sync for too short a time, have
// damaged lines, or disagree on which keys changed. Then changes waits a little for the other
// nodes, which may know more.
func (n *Nodes) changes(ctx context.Context, view *placement.View, q past.Query) (page, error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := newRound(view, q, n.Self, n.Random)
	replies, rest := make(chan reply), make(chan struct{})
	askRest := sync.OnceFunc(func() { close(rest) })
	for i, m := range r.nodes {
		asking.Go(func() {
			if i >= r.enough {
				select {
				case <-rest:
				case <-ctx.Done():
				}
			}
			n.ask(ctx, m, q, replies)
		})
	}
	late := time.AfterFunc(restAfter, askRest)
	defer late.Stop()
	var slow <-chan time.Time
	hurry := false // nobody waits for more than a quorum
	for n.View().Generation() == q.Placement {
		known, quorum := r.Known()
		last := hurry || !slices.Contains(slices.Collect(maps.Values(r.asked)), true)
		switch {
		case !quorum && (len(r.asked) == 0 || ctx.Err() != nil):
			return page{}, r.failure()
		case !quorum:
		case !known.After(q.From):
			p := merge(&r.Union)
			isDamaged := func(l past.Line) bool { return l.Damaged }
			if last || !slices.ContainsFunc(p.lines, isDamaged) && len(p.unconfirmed) <= fewLookups {
				return p, nil
			}
		case last:
			return page{}, tooOld(known)
		}
		if quorum && slow == nil && (!known.After(q.From) || q.To.IsZero()) {
			slow = time.After(patience)
		}
		if r.told >= r.enough {
			askRest()
		}
		select {
		case reply := <-replies:
			r.take(reply)
		case <-slow:
			hurry = true
		case <-ctx.Done():
			hurry = true
		}
	}
	return page{}, errMoved
}

func tooOld(known record.Version) error {
	if known == past.Never {
		return &TooOld{}
	}
	return &TooOld{Since: known.Moment()}
}

// A reply is what a node has answered, or why it hasn't.
type reply struct {
	node   placement.Member
	answer *past.Answer
	err    error
	last   bool // the node isn't asked again
}

// ask asks one node until it is in sync with all of its slots, is down, or ctx is done.
func (n *Nodes) ask(
	ctx context.Context, m placement.Member, q past.Query, replies chan<- reply,
) {
	pause := poll.Backoff{First: firstPause, Last: lastPause, Random: n.Random}
	for failed := 0; ctx.Err() == nil; poll.Pause(ctx, pause.Next()) {
		r := reply{node: m}
		if r.answer, r.err = n.Ask(ctx, m, q); r.err != nil {
			if ctx.Err() != nil { // that says nothing about the node, and its last reply stands
				return
			}
			failed++
			r.last = failed == failures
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

// A round is a query to the nodes of one placement, and what they have answered so far.
type round struct {
	past.Union
	nodes  []placement.Member // who is asked, those that fail their checks last
	enough int                // of them are, if they are well: each slot has a majority without the rest
	told   int                // replies
	asked  map[string]bool    // ids of those that still are, and whether they pass their checks
	notes  map[string]string  // by id: why a node doesn't speak for all of its slots

	overloaded map[string]bool // by identity: whether the node's last reply was that refusal
	down       bool            // some node fails its checks, or has failed in another way
}

func newRound(view *placement.View, q past.Query, self string, random func() float64) *round {
	r := &round{asked: map[string]bool{}, notes: map[string]string{}, overloaded: map[string]bool{}}
	r.Query, r.Answers = q, map[string]*past.Answer{}
	r.Replicas = func(slot int) []string { return view.ReplicaSet(slot).Nodes }
	up := view.Nodes()
	for i := range up { // in any order, so that all have as much to do
		j := i + int(random()*float64(len(up)-i))
		up[i], up[j] = up[j], up[i]
	}
	spare := len(view.Replicas(0)) - len(view.Replicas(0))/2 - 1
	for _, n := range slices.Concat(up, view.Down()) {
		identity := placement.Identity(n.ID, n.Disk)
		switch {
		case q.Key != "" && !slices.Contains(r.Replicas(hashring.SlotOf(q.Key)), identity):
		case n.ID == self:
			spare--
		case n.Addr == "":
			r.notes[n.ID], r.down = "is not registered in Consul", true
		default:
			r.notes[n.ID] = "does not answer"
			r.nodes = append(r.nodes, placement.Member{Member: hashring.Member{ID: n.ID},
				Addr: n.Addr, Disk: n.Disk})
			r.asked[n.ID] = n.Since.IsZero()
			r.down = r.down || !n.Since.IsZero()
		}
	}
	r.enough = len(r.nodes) - max(0, spare)
	return r
}

func (r *round) take(reply reply) {
	id, a := reply.node.ID, reply.answer
	identity := placement.Identity(id, reply.node.Disk)
	r.told++
	r.overloaded[identity] = errors.Is(reply.err, coordinator.ErrOverloaded)
	if reply.last {
		delete(r.asked, id)
	}
	if reply.err != nil {
		r.down = r.down || !r.overloaded[identity]
		if e, ok := errors.AsType[*url.Error](reply.err); ok { // which begins with the whole query
			reply.err = e.Err
		}
		r.notes[id] = "fails: " + reply.err.Error()
		return
	}
	r.Answers[identity] = a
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
		if overloaded, replied := r.overloaded[identity]; overloaded || !replied && !r.down {
			u.Answers[identity], ids = &past.Answer{Same: true}, append(ids, m.ID)
		}
	}
	if _, quorum := u.Known(); !quorum {
		return nil
	}
	slices.Sort(ids)
	return ids
}

// failure says which nodes are missing, and why.
func (r *round) failure() error {
	if busy := r.refusedQuorum(); len(busy) > 0 {
		return &coordinator.Error{Err: coordinator.ErrOverloaded, NoEffect: true,
			Detail: "too many history queries are waiting on " + strings.Join(busy, ", ") +
				": try again in a moment"}
	}
	var said []string
	for _, id := range slices.Sorted(maps.Keys(r.notes)) {
		said = append(said, id+" "+r.notes[id])
	}
	return &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true,
		Detail: "too few nodes say what the keys were: " + strings.Join(said, ", ") +
			". Start the nodes that are down. If slots are moving, try again later"}
}
