package simulation

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// statusEvery is the mean number of runs for each check of the status, which adds a fifth to its run.
const statusEvery = 6

// checkStatus takes two nodes from the converged cluster, and compares what a gateway's status says
// with what its clients experience. It runs last, so it changes nothing that is judged otherwise.
func (w *world) checkStatus() {
	rng := w.random("status")
	if w.plan.slots == nil || rng.IntN(statusEvery) > 0 {
		return
	}
	var gone []string
	for _, i := range rng.Perm(len(w.nodes)) {
		n := w.nodes[i]
		if len(gone) == 2 || !n.seize() {
			continue
		}
		gone = append(gone, n.identity())
		n.kill(rng, false)
		if rng.IntN(2) == 0 {
			n.wipe()
			n.start()
		}
		if rng.IntN(4) > 0 {
			w.placeOnRunning()
		}
		time.Sleep(pick(rng, 0, 0, 500*time.Millisecond)) // in which a handoff may end
	}
	w.compareStatus()
	if i := slices.IndexFunc(w.nodes, (*node).up); i >= 0 && rng.IntN(3) == 0 {
		w.giveUpThrough(w.nodes[i], gone)
		w.compareStatus()
	}
}

// status returns the gateway's status.
func (g *gateway) status() diagnosis.Status {
	if g.source.View() == nil {
		return *diagnosis.Unknown("the gateway knows no placement")
	}
	return diagnosis.Judge(g.facts())
}

// facts returns what the status is made of. The slots that the run lacks count as having all their copies.
func (g *gateway) facts() diagnosis.Facts {
	view := g.source.View()
	copies := g.co.Copies(view, time.Second)
	for slot := range hashring.Slots {
		if !g.w.plan.has(slot) {
			copies.Slots[slot] = len(view.ReplicaSet(slot).Nodes)
		}
	}
	ctx, cancel := g.w.boundedContext()
	defer cancel()
	return diagnosis.Facts{View: view, Copies: copies, ClockError: g.clock.Await(ctx)}
}

// placeOnRunning writes the placement that a controller would write some time later.
func (w *world) placeOnRunning() {
	var nodes []placement.Node
	d, modified := w.consul.stored()
	for _, n := range w.nodes {
		if m := n.member(); n.up() && !d.Departed(n.identity()) {
			nodes = append(nodes, placement.Node{ID: m.ID, Weight: m.Weight, Disk: m.Disk})
		}
	}
	if len(nodes) >= d.Replicas && w.newest(d) {
		w.place(d, modified, nodes)
	}
}

// compareStatus fails if the status and reads keep disagreeing on how many slots are unavailable.
// A comparison counts if all programs know how things are, and the status is the same before and
// after the reads.
func (w *world) compareStatus() {
	g, disagreed := w.gateways[0], 0
	for try := range 30 {
		time.Sleep(200 * time.Millisecond)
		d := w.knownToAll()
		if d == nil {
			continue
		}
		before := g.status()
		failed := w.readFreshKeys(g, try)
		if w.knownToAll() != d || g.status().Unavailable != before.Unavailable {
			continue
		}
		if failed == before.Unavailable && (before.State == diagnosis.Down) == (failed > 0) {
			w.trace.note(g.name, "status and reads agree that %d slots are unavailable", failed)
			w.compared[min(failed, 1)]++
			return
		}
		if disagreed++; disagreed == 3 {
			w.fail("reads fail in %d slots, but the status has %d unavailable:\n%s", failed,
				before.Unavailable, before.Text())
			return
		}
	}
}

// knownToAll returns Consul's placement if the first gateway and all running nodes use it, and know
// where to reach the running nodes. Otherwise it returns nil.
func (w *world) knownToAll() *placement.Document {
	d, _ := w.consul.stored()
	views := []*placement.View{w.gateways[0].source.View()}
	var running []placement.Member
	for _, n := range w.nodes {
		if parts := n.look(); parts != nil {
			views, running = append(views, parts.source.View()), append(running, n.member())
		}
	}
	for _, v := range views {
		if v == nil || !v.Document().Same(d) {
			return nil
		}
		for _, is := range running {
			if !slices.ContainsFunc(v.Members(), func(m placement.Member) bool {
				return m.Addr == is.Addr && m.Disk == is.Disk && !m.Silent
			}) {
				return nil
			}
		}
	}
	return d
}

// readFreshKeys reads a key in each slot, and returns how many reads fail. The keys are new, since
// a replica whose handoff is blocked still serves those that it fetched before.
func (w *world) readFreshKeys(g *gateway, try int) int {
	ctx, cancel := w.boundedContext()
	defer cancel()
	var failed atomic.Int64
	var reads sync.WaitGroup
	left := map[int]bool{}
	for slot := range hashring.Slots {
		if w.plan.has(slot) {
			left[slot] = true
		}
	}
	for i := 0; len(left) > 0; i++ {
		key := fmt.Sprint("status", try, "/", i)
		if !left[hashring.SlotOf(key)] {
			continue
		}
		delete(left, hashring.SlotOf(key))
		reads.Go(func() {
			if _, err := g.co.Get(ctx, key, coordinator.ReadOptions{}); err != nil {
				failed.Add(1)
			}
		})
	}
	reads.Wait()
	return int(failed.Load())
}
