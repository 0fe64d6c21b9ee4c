package simulation

import (
	"flag"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring/placement"
)

// This file lets the cluster grow while the usual faults go on: by several nodes at once, or by more replicas.

const (
	growByJoins = "joins"
	growByRaise = "raise"

	grownNodes = 6
)

var withGrowth = choiceFlag{value: "some", names: []string{growByJoins, growByRaise}}

func init() {
	flag.Var(&withGrowth, "growth", "in each seed with the usual faults, not only in one of six each, let several "+
		"nodes join at once and raise the replicas; -growth=joins and -growth=raise choose one of these")
}

// A growth is how the cluster grows in one run. Its zero value is no growth.
type growth struct {
	joins    bool
	replicas int // that all nodes are restarted with; 0 for no raise
}

// A growthEffort counts the placements of runs that were written while faults went on, or just before.
type growthEffort struct{ runs, joins, raises int }

// planGrowth decides how the cluster grows, and adds the machines for that.
func (w *world) planGrowth() {
	chosen := func(name string) bool {
		return withGrowth.value == "true" || withGrowth.value == name || withGrowth.byChance(w, "whether "+name)
	}
	p, rng := w.plan, w.random("growth plan")
	if p.slots == nil || w.slips != nil {
		return
	}
	if chosen(growByRaise) {
		p.growth.replicas = pick(rng, 4, 5, 5)
		p.nodes = max(p.nodes, p.growth.replicas+rng.IntN(2))
		p.first, p.shortNodes = p.nodes, 0
	}
	if p.growth.joins = chosen(growByJoins); p.growth.joins {
		p.nodes, p.first = grownNodes, replicas+rng.IntN(2)
	}
	for i := len(w.nodes); i < p.nodes; i++ {
		w.nodes = append(w.nodes, w.newNode(string(rune('a'+i))))
	}
}

// grow begins the growth, and returns when the faults are to begin. The controller changes nothing in the worst of
// them. So half of the runs hold the faults back until it has written the placement, and begin with a storm.
func (w *world) grow() {
	g, rng := w.plan.growth, w.random("growth")
	if g == (growth{}) {
		return
	}
	w.mu.Lock()
	w.grown.runs = 1
	w.mu.Unlock()
	own := fork(rng)
	w.faults.Go(func() {
		if g.joins {
			w.joinTogether(own)
		}
		if g.replicas > 0 {
			w.raiseReplicas(own, g.replicas)
		}
	})
	if rng.IntN(2) == 0 {
		return
	}
	for end := time.Now().Add(time.Minute); !w.hasGrown() && time.Now().Before(end); {
		time.Sleep(5 * time.Millisecond)
	}
	w.faults.Go(func() { storm(w, rng) })
}

// hasGrown reports whether the last step of the growth has been written to Consul.
func (w *world) hasGrown() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.grown.raises > 0 || (w.grown.joins > 0 && w.plan.growth.replicas == 0)
}

// joinTogether starts all nodes that have never run.
func (w *world) joinTogether(rng *rand.Rand) {
	for _, n := range w.nodes {
		time.Sleep(exponential(rng, 20*time.Millisecond))
		if n.first() {
			n.start()
		}
	}
}

// raiseReplicas restarts one node after the other with a higher -replicas. Sometimes it pauses before the last one,
// for long enough that a controller could go ahead without that node.
func (w *world) raiseReplicas(rng *rand.Rand, to int) {
	for i, index := range rng.Perm(len(w.nodes)) {
		if i == len(w.nodes)-1 && rng.IntN(2) == 0 {
			time.Sleep(5 * time.Second)
		}
		w.nodes[index].restartWith(rng, to)
	}
}

// restartWith stops a node in order once no fault is at it, and starts it with this -replicas. A node that is down gets
// the flag at its next start.
func (n *node) restartWith(rng *rand.Rand, to int) {
	for !n.seize() {
		if n.seizeDown() {
			n.moreReplicas.Store(int64(to - replicas))
			n.release()
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	defer n.release()
	n.w.trace.note(n.name, "is restarted with -replicas %d", to)
	n.w.consul.deregister(n.name)
	n.stop()
	n.moreReplicas.Store(int64(to - replicas))
	n.start()
	linger(rng, 20*time.Millisecond, 500*time.Millisecond)
}

// replicasFlag returns the node's -replicas.
func (n *node) replicasFlag() int { return replicas + int(n.moreReplicas.Load()) }

// noteGrowthLocked counts a placement by which the cluster has grown. It returns why d must not have been written, or
// the empty string.
func (w *world) noteGrowthLocked(d *placement.Document) (wrong string) {
	if len(d.Log) == 0 {
		return ""
	}
	before := &placement.Document{Nodes: d.Log[0].Nodes, Replicas: d.Log[0].Replicas, Log: d.Log[1:]}
	joined := slices.DeleteFunc(slices.Clone(d.Nodes), func(n placement.Node) bool {
		return len(before.Identities(n.ID)) > 0 // it only comes back
	})
	if w.plan.growth.joins && len(joined) > 1 && !w.healed {
		w.grown.joins++
	}
	if d.Replicas > before.Replicas && !w.healed {
		w.grown.raises++
	}
	lags := func(n placement.Node) bool { return w.node(n.ID).replicasFlag() < d.Replicas }
	switch {
	case d.Replicas < before.Replicas:
		return "lowers the number of replicas"
	case d.Replicas == before.Replicas:
		return ""
	case !slices.Equal(d.Nodes, before.Nodes):
		return "raises the replicas and changes the nodes"
	case len(d.Nodes) < d.Replicas:
		return "raises the replicas above the number of nodes"
	case slices.ContainsFunc(d.Nodes, lags):
		return "raises the replicas above the flag of a node"
	}
	return ""
}

// unraised says that the raise has yet to come; empty if it has, or if the run has none.
func (w *world) unraised() string {
	if d, _ := w.consul.stored(); d.Replicas < w.plan.growth.replicas && len(d.Nodes) >= w.plan.growth.replicas {
		return "the placement has yet to get more replicas"
	}
	return ""
}
