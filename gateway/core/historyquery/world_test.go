package historyquery_test

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A world is a cluster as far as its past goes. What happens there follows the rules of
// node/README.md, and writes are remembered. Each key stands for its slot.
type world struct {
	rng    *rand.Rand
	now    time.Time
	more   int                 // replicas than a majority, for -write-quorum
	views  []*placement.View   // of all generations so far
	coming []*placement.View   // of those to come
	nodes  map[string]*node    // by id
	writes map[string][]*write // by key
	base   map[string]replica  // what those know at least who enter the slot's latest epoch
	writer uint64
	away   *node // it hears of no move; nil if all do
}

// A write is identified by its Size.
type write struct {
	asof.Line
	answered bool
}

type node struct {
	id       string
	clock    time.Duration // so much ahead
	view     *placement.View
	kept     time.Time // what was later is all there, by its clock
	replicas map[string]*replica

	takes time.Duration // to answer a question
	err   error
	old   bool // it ignores filters
}

// A replica is how a node stands to a slot.
type replica struct {
	set    *placement.ReplicaSet // promised last
	caught bool                  // it has got what the epoch began with
	inSync bool
	since  time.Time      // in sync without a break, by the clock of the node
	held   asof.Line      // the newest; zero if there is none
	least  record.Version // writes up to there are refused
	gone   record.Version // what isn't held was deleted up to there: the GC watermark
	log    []logged
}

type logged struct {
	asof.Line
	isBallot bool      // and there is no value
	replaced time.Time // zero if it's the latest
}

var keys = []string{"f/1", "f/2", "f/3", "f/4", "g"}

func newWorld(rng *rand.Rand, views []*placement.View) *world {
	w := &world{rng: rng, now: at(1e9), views: views[:1:1], coming: views[1:],
		nodes: map[string]*node{}, writes: map[string][]*write{}, base: map[string]replica{}}
	for _, v := range views {
		for _, n := range v.Document().Nodes {
			w.nodes[n.ID] = &node{id: n.ID, kept: w.now, view: views[0],
				clock: w.skew(), replicas: map[string]*replica{}}
		}
	}
	full := views[0].Document().Replicas
	w.more = rng.IntN(full - full/2)
	for _, key := range keys {
		for _, n := range w.members(key) {
			n.replicas[key] = &replica{set: w.set(key), caught: true, inSync: true, since: w.now}
		}
	}
	return w
}

// step lets something happen.
func (w *world) step() {
	w.now = w.now.Add(time.Duration(w.rng.IntN(2000)) * time.Millisecond)
	key, n := keys[w.rng.IntN(len(keys))], w.all()[w.rng.IntN(len(w.nodes))]
	switch what := w.rng.IntN(40); {
	case what == 0 && len(w.coming) > 0:
		w.move(w.coming[0])
		w.coming = w.coming[1:]
	case what < 2:
		w.comeBack()
	case what < 7:
		w.settle()
	case what < 9:
		w.trim(n)
	case what < 10:
		w.damage(n, key)
	case what < 14:
		w.again(key)
	case what < 17:
		w.forget(key)
	default:
		w.write(key)
	}
}

// quorum returns how many replicas must accept a write.
func (w *world) quorum(key string) int {
	n := len(w.set(key).Nodes)
	if n < w.latest().Document().Replicas {
		return n/2 + 1
	}
	return n/2 + 1 + w.more
}

// skew returns how far a clock is ahead. Two of them differ by less than asof.Skew.
func (w *world) skew() time.Duration {
	return time.Duration((w.rng.Float64() - 0.5) * float64(asof.Skew))
}

// version returns the next version of some gateway.
func (w *world) version() record.Version {
	w.writer++
	return record.Version{HLC: record.At(w.now.Add(w.skew())).HLC, Writer: w.writer}
}

// all returns the nodes in order, so that a seed repeats.
func (w *world) all() []*node {
	return slices.SortedFunc(maps.Values(w.nodes),
		func(a, b *node) int { return strings.Compare(a.id, b.id) })
}

func (w *world) latest() *placement.View { return w.views[len(w.views)-1] }

func (w *world) set(key string) *placement.ReplicaSet {
	return w.latest().ReplicaSet(hashring.SlotOf(key))
}

func (w *world) members(key string) (all []*node) {
	for _, r := range w.latest().Replicas(hashring.SlotOf(key)) {
		all = append(all, w.nodes[r.ID])
	}
	return all
}

// acting returns the replicas of a key that have promised its latest epoch, and can be reached:
// each with that chance.
func (w *world) acting(key string, chance float64) (all []*replica) {
	for _, n := range w.members(key) {
		if r := n.replicas[key]; r != nil && r.set.Equal(w.set(key)) && w.rng.Float64() < chance {
			w.catchUp(key, r)
			all = append(all, r)
		}
	}
	return all
}

func (w *world) catchUp(key string, r *replica) {
	base := w.base[key]
	if r.caught {
		return
	}
	r.caught, r.least = true, record.Later(r.least, base.least)
	r.gone = record.Later(r.gone, base.gone)
	switch {
	case base.held.Version.After(r.held.Version):
		w.store(r, base.held)
	case !r.held.Version.IsZero() && !r.held.Version.After(base.gone):
		w.store(r, asof.Line{Key: key, Version: base.gone, Deleted: true})
	}
}

func (w *world) store(r *replica, l asof.Line) {
	r.replace(w.now)
	r.held, r.log = l, append(r.log, logged{Line: l})
}

func (r *replica) replace(now time.Time) {
	if n := len(r.log); n > 0 && r.log[n-1].replaced.IsZero() {
		r.log[n-1].replaced = now
	}
}

// write lets a client put or delete a key.
func (w *world) write(key string) {
	l := asof.Line{Key: key, Version: w.version(), Deleted: w.rng.IntN(3) == 0,
		Size: int(w.writer)}
	to := w.acting(key, 0.8)
	if w.away != nil && w.rng.IntN(3) == 0 { // the gateway has missed the move, too
		if r := w.away.replicas[key]; r != nil && !r.set.Equal(w.set(key)) {
			to = []*replica{r}
		}
	}
	w.offer(to, l)
}

// offer returns whether a write was answered: if so many have accepted it.
func (w *world) offer(to []*replica, l asof.Line) bool {
	accepted := 0
	for _, r := range to {
		if l.Version.After(r.held.Version) && l.Version.After(r.least) {
			w.store(r, l)
			accepted++
		}
	}
	answered := accepted >= w.quorum(l.Key)
	w.writes[l.Key] = append(w.writes[l.Key], &write{l, answered})
	return answered
}

// newest returns what some replicas know together.
func newest(of []*replica) (r replica) {
	for _, o := range of {
		if o.held.Version.After(r.held.Version) {
			r.held = o.held
		}
		r.least, r.gone = record.Later(r.least, o.least), record.Later(r.gone, o.gone)
	}
	return r
}

// again stores again what a key holds, under a ballot.
func (w *world) again(key string) {
	all := w.acting(key, 0.8)
	found, ballot := newest(all), w.version()
	if len(all) <= len(w.set(key).Nodes)/2 || !ballot.After(found.least) ||
		!ballot.After(found.held.Version) {
		return
	}
	if found.held.Version.IsZero() {
		none := asof.Line{Key: key, Version: ballot}
		for _, r := range all {
			r.replace(w.now)
			r.least, r.log = ballot, append(r.log, logged{Line: none, isBallot: true})
		}
		return
	}
	l := found.held
	l.Version, l.Origin = ballot, cmp.Or(l.Origin, l.Version)
	answered := w.offer(all[w.rng.IntN(2):], l)
	for _, r := range all {
		r.least = ballot
	}
	for _, o := range w.writes[key] { // its writer hears of that
		o.answered = o.answered || (answered && o.Version == l.Origin)
	}
}

// forget collects the tombstone of a key if all replicas are there.
func (w *world) forget(key string) {
	all, watermark := w.acting(key, 1), w.version()
	found := newest(all)
	if len(all) < len(w.set(key).Nodes) || !found.held.Deleted ||
		!watermark.After(found.held.Version) || !watermark.After(found.least) {
		return
	}
	for _, r := range all {
		if found.held.Version.After(r.held.Version) {
			w.store(r, found.held)
		}
		r.replace(w.now)
		r.held, r.least, r.gone = asof.Line{}, watermark, watermark
	}
	w.writes[key] = append(w.writes[key],
		&write{Key: key, Version: watermark, Deleted: true})
}

// settle gets all nodes in sync that are there.
func (w *world) settle() {
	for _, n := range w.all() {
		if n == w.away {
			continue
		}
		n.view = w.latest()
		for key, r := range n.replicas {
			if w.catchUp(key, r); !r.inSync && r.since.IsZero() {
				r.since = w.now.Add(n.clock)
			}
			r.inSync = true
		}
	}
}

// move begins the next generation. One node may miss it.
func (w *world) move(next *placement.View) {
	few := len(w.latest().Replicas(0)) < 3 // so all must promise
	if few {
		w.comeBack()
	}
	w.settle()
	if w.away == nil && !few && w.rng.IntN(2) == 0 {
		w.away = w.nodes[next.Document().Nodes[w.rng.IntN(len(next.Document().Nodes))].ID]
	}
	for _, key := range keys {
		if set := next.ReplicaSet(hashring.SlotOf(key)); !set.Equal(w.set(key)) {
			promised := slices.DeleteFunc(w.members(key), func(n *node) bool { return n == w.away })
			w.rng.Shuffle(len(promised), func(i, j int) {
				promised[i], promised[j] = promised[j], promised[i]
			})
			var heard []*replica
			for _, n := range promised[:len(w.set(key).Nodes)/2+1] {
				heard = append(heard, n.replicas[key])
			}
			w.base[key] = newest(heard)
		}
	}
	w.views = append(w.views, next)
	for _, n := range w.all() {
		if n != w.away {
			w.enter(n)
		}
	}
}

func (w *world) comeBack() {
	if n := w.away; n != nil {
		w.away = nil
		w.enter(n)
	}
}

// enter lets a node promise the latest epochs. It may hear of the placement later.
func (w *world) enter(n *node) {
	if w.rng.IntN(3) > 0 {
		n.view = w.latest()
	}
	for _, key := range keys {
		set, r := w.set(key), n.replicas[key]
		switch {
		case !slices.Contains(w.members(key), n):
			delete(n.replicas, key)
		case r == nil:
			n.replicas[key] = &replica{set: set}
		case !r.set.Equal(set):
			for _, old := range w.latest().History(hashring.SlotOf(key)) {
				if old.Epoch >= r.set.Epoch &&
					(!old.Has(n.id+"/disk") || len(old.Nodes)/2 > len(set.Nodes)/2) {
					r.since = time.Time{}
				}
			}
			r.set, r.caught, r.inSync = set, false, false
		}
	}
}

// trim lets a node forget what was replaced some time ago.
func (w *world) trim(n *node) {
	t := w.now.Add(-time.Duration(w.rng.IntN(15)) * time.Second)
	if !t.Add(n.clock).After(n.kept) {
		return
	}
	n.kept = t.Add(n.clock)
	for _, r := range n.replicas {
		r.log = slices.DeleteFunc(r.log, func(l logged) bool {
			return !l.replaced.IsZero() && l.replaced.Before(t)
		})
	}
}

// damage makes a value unreadable on one node.
func (w *world) damage(n *node, key string) {
	if r := n.replicas[key]; r != nil && len(r.log) > 0 {
		if l := &r.log[w.rng.IntN(len(r.log))]; !l.Deleted && !l.isBallot {
			l.Damaged = true
		}
	}
}

// answer is what GET /past/ does on a node.
func (n *node) answer(ctx context.Context, q asof.Query) (*asof.Answer, error) {
	if poll.Pause(ctx, n.takes); n.err != nil || ctx.Err() != nil {
		return nil, cmp.Or(n.err, ctx.Err())
	}
	a := &asof.Answer{Same: n.view.Generation() == q.Placement, Since: n.kept,
		Late: map[int]time.Time{}}
	for _, key := range keys {
		slot, r := hashring.SlotOf(key), n.replicas[key]
		set := n.view.ReplicaSet(slot)
		if r == nil || !r.inSync || !r.set.Equal(set) {
			if set.Has(n.id + "/disk") {
				a.Others = append(a.Others, slot)
			}
		} else if record.At(r.since.Add(asof.Skew)).After(q.From) {
			a.Late[slot] = r.since
		}
		if r != nil && (key == q.Key || (q.Key == "" && strings.HasPrefix(key, q.Prefix))) {
			lines := r.lines(q)
			if q.Filter != asof.Changed || n.old ||
				(len(lines) > 0 && lines[len(lines)-1].Version.After(q.From)) {
				a.Lines = append(a.Lines, lines...)
			}
		}
	}
	a.Lines = slices.DeleteFunc(a.Lines, func(l asof.Line) bool {
		return q.Place(l).Compare(q.After) <= 0
	})
	if len(a.Lines) > q.Most {
		a.Lines = a.Lines[:q.Most]
		end := q.Place(a.Lines[q.Most-1])
		a.Next = &end
	}
	return a, nil
}

// lines returns the newest line up to From, and the later ones up to To.
func (r *replica) lines(q asof.Query) (out []asof.Line) {
	var all []logged
	for _, l := range r.log {
		all = append(all, l)
		if !l.Origin.IsZero() {
			l.Version, l.Origin = l.Origin, record.Version{}
			all = append(all, l)
		}
	}
	slices.SortStableFunc(all, func(a, b logged) int { return a.Version.Compare(b.Version) })
	var base *logged
	for i := range all {
		switch l := &all[i]; {
		case !l.Version.After(q.From):
			base = l
		case !l.Version.After(q.To) && !l.isBallot &&
			(len(out) == 0 || out[len(out)-1].Version != l.Version):
			out = append(out, l.Line)
		}
	}
	if base != nil && !base.isBallot {
		out = slices.Insert(out, 0, base.Line)
	}
	return out
}
