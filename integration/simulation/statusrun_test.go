package simulation

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/node/store"
)

// A statusRun plays one or two lasting faults, and holds the status against what clients get:
//
//	fault, judge ──► another fault, judge ──► mend links and clocks ──► follow the advice ──► well, judge
//
// It does one thing at a time, and has a client of its own. Other files have its parts:
//
//	scenarios_test.go      the faults
//	statusclient_test.go   the client, which knows what each key may hold
//	statusjudge_test.go    the judge of the status, and the operator who follows its advice
type statusRun struct {
	w         *world
	rng       *rand.Rand
	scenarios []scenario
	client    *statusClient
	gateway   *gateway // whose status is judged
	diskSize  int64    // of each node at its start; 0 for unlimited

	// What the faults have done so far.
	impaired map[*node]bool // down, or hindered by something other than a lack of room
	lost     *node          // its machine never comes back
	occupied map[*node]bool // another program has filled its disk
	greedy   bool           // that program goes on taking what becomes free
	junk     bool           // a client has written keys that nobody needs

	refused atomic.Pointer[writtenKey] // a key that the judge couldn't create, since its folder was stopped
}

var withStatus = choiceFlag{value: "some"}

func init() {
	for _, s := range scenarios {
		withStatus.names = slices.Compact(append(withStatus.names, s.name))
	}
	withStatus.names = append(withStatus.names, deathInAChange.name)
	flag.Var(&withStatus, "status", "judge the status under lasting faults with each seed, not only with one in seven; "+
		"-status=NAME chooses the first fault among "+strings.Join(withStatus.names, ", "))
}

// spareNodes is the number of machines that faults and the operator may add.
const spareNodes = 4

// newStatusRun returns nil if the seed plays another kind of run. Otherwise it replaces the plan and the
// machines, so it must be called before any of them starts.
func newStatusRun(w *world) *statusRun {
	if !withStatus.always() &&
		(!withStatus.byChance(w, "whether the status") || w.plan.slots == nil || w.chooseSlip() != nil) {
		return nil
	}
	rng := w.random("status run")
	s := &statusRun{w: w, rng: rng, impaired: map[*node]bool{}, occupied: map[*node]bool{}}
	first := pick(rng, scenarios...)
	if i := slices.IndexFunc(scenarios, func(c scenario) bool { return c.name == withStatus.value }); i >= 0 {
		first = scenarios[i]
	}
	dies := withStatus.value == deathInAChange.name || (!withStatus.always() && w.random("whether a death").IntN(4) == 0)
	if dies {
		first = deathInAChange
	}
	s.scenarios = []scenario{first}
	if second := pick(rng, scenarios...); rng.IntN(3) > 0 && !second.onlyFirst && !dies {
		s.scenarios = append(s.scenarios, second)
	}
	if slices.ContainsFunc(s.scenarios, func(c scenario) bool { return c.fills }) {
		s.diskSize = pick[int64](rng, 512<<10, 768<<10, 1<<20)
	}

	was := w.plan
	w.plan = &plan{
		first: pick(rng, first.nodes...), gateways: 2, slots: new([hashring.Slots]bool),
		timeout: 2 * time.Second, rebalance: pick(rng, 0, 20*time.Second, time.Minute),
		upkeep: pick(rng, time.Second, 3*time.Second, 3*time.Second, 10*time.Second),
		lag:    min(was.lag, 50*time.Millisecond), sync: was.sync, collect: was.collect,
		segment: pick[int64](rng, 16<<10, 64<<20), history: muchHistory,
	}
	if first.name == "eviction" {
		w.plan.rebalance = 20 * time.Second
	} else if dies {
		s.planDeath()
	}
	w.plan.nodes, w.nodes, w.gateways = w.plan.first+spareNodes, nil, w.gateways[:w.plan.gateways]
	for i := range w.plan.nodes {
		n := w.newNode(fmt.Sprint("n", i+1)) // a name that is no word of the advice
		n.disk.Load().Resize(s.diskSize)
		w.nodes = append(w.nodes, n)
	}
	slots := evenSlots(w, rng)
	for _, slot := range slots {
		w.plan.slots[slot] = true
	}
	s.client, s.gateway = newStatusClient(w, slots), pick(rng, w.gateways...)
	return s
}

// evenSlots returns 20 slots that are spread over four nodes, and over five, in the same shares as all
// slots are. The controller takes that for granted when it estimates what a move needs.
func evenSlots(w *world, rng *rand.Rand) (slots []int) {
	var nodes []placement.Node
	var sets [][]*placement.ReplicaSet
	for _, n := range w.nodes[:5] {
		nodes = append(nodes, placement.Node{ID: n.name, Weight: 1, Disk: n.diskID()})
		if len(nodes) > replicas {
			d, err := placement.First(nodes, replicas, "")
			if err != nil {
				panic(err)
			}
			sets = append(sets, d.ReplicaSets())
		}
	}
	names := func(set *placement.ReplicaSet) string { return fmt.Sprint(slices.Sorted(slices.Values(set.Nodes))) }
	taken := map[[2]string]int{}
	for _, slot := range rng.Perm(hashring.Slots) {
		move := [2]string{names(sets[0][slot]), names(sets[1][slot])}
		if taken[move]++; taken[move] == 1 || (taken[move] == 2 && move[0] == move[1]) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// run is the whole run. It ends at the first broken promise.
func (s *statusRun) run() {
	w := s.w
	w.trace.note("-", "the status of %s is judged under %v: %d nodes, disks of %d bytes, eviction after %v, "+
		"anti-entropy every %v", s.gateway.name, s.scenarios, w.plan.first, s.diskSize, w.plan.rebalance, w.plan.upkeep)
	defer w.open()()
	defer s.endClone()
	w.start()
	w.converge(false)
	time.Sleep(maxSkew + time.Second) // until all clocks are checked
	steps := []func(){func() { s.mustServe("all is well") }}
	for _, c := range s.scenarios {
		steps = append(steps, func() {
			w.trace.note("-", "the fault begins: %v", c)
			c.play(s)
			s.client.writeRound(pick(s.rng, w.gateways...), keptFolder, smallValue) // which some nodes may miss
		}, s.judge)
	}
	for _, step := range append(steps, s.mend, s.followAdvice, s.judge, func() { s.client.readAll(s.gateway) }) {
		if !w.failed() {
			step()
		}
	}
}

// mend ends the faults for which the advice has no command: those of links, agents, clocks and fsyncs.
func (s *statusRun) mend() {
	s.w.trace.note("-", "links, agents, clocks and fsyncs are mended")
	s.endClone()
	s.w.net.heal()
	for _, n := range s.w.nodes {
		n.setSkew(0)
		n.slowSync.Store(0)
	}
	time.Sleep(s.delay())
}

// wait lets time pass. On finite disks a client reads and lists meanwhile. That must work however full
// they are, unless other faults have taken a quorum away.
func (s *statusRun) wait(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && !s.w.failed(); {
		time.Sleep(min(time.Until(end), between(s.rng, time.Second, 8*time.Second)))
		for n := range s.occupied {
			if s.greedy {
				n.disk.Load().Occupy(math.MaxInt64)
			}
		}
		if s.diskSize == 0 || len(s.impaired) > 1 {
			continue
		}
		if err := s.client.readSome(s.gateway, s.rng); err != nil && !s.cannotStandIn(err) {
			s.fail("full disks end no reads, but %v", err)
		}
	}
}

// cannotStandIn reports whether a read has failed at the documented limit: a node is out, and a full disk has spent
// its reserve for repairs on the writes that it lacked.
func (s *statusRun) cannotStandIn(err error) bool {
	return len(s.impaired) > 0 && strings.Contains(err.Error(), "has a full disk") &&
		slices.ContainsFunc(s.w.nodes, func(n *node) bool {
			parts := n.look()
			return parts != nil && !parts.store.Admits(store.ForRepair, int(s.diskSize/128))
		})
}

// mustServe fails the run unless keys of every slot can be read and written.
func (s *statusRun) mustServe(since string) {
	if err := s.client.probe(s.gateway); err != nil {
		s.fail("%s, but %v", since, err)
	}
}

// fail is world.fail with the faults, the disks and the status.
func (s *statusRun) fail(what string, args ...any) {
	var disks []string
	for _, n := range s.w.nodes {
		if free, size := n.disk.Load().Space(); size > 0 && !n.first() {
			disks = append(disks, fmt.Sprintf("%s has %d of %d bytes free\n", n.name, free, size))
		}
	}
	status := s.gateway.status()
	s.w.fail("under %v: %s\n%sThe status is %s: %s", s.scenarios, fmt.Sprintf(what, args...),
		strings.Join(disks, ""), status.State, status.Text())
}

// running returns the nodes that run, in random order.
func (s *statusRun) running() []*node {
	nodes := slices.DeleteFunc(slices.Clone(s.w.nodes), func(n *node) bool { return !n.up() })
	s.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

// impair returns a running node for a fault to hinder.
func (s *statusRun) impair() *node {
	n := s.running()[0]
	s.impaired[n] = true
	return n
}

// spare returns a machine that has never run, nil if none is left.
func (s *statusRun) spare() *node {
	if i := slices.IndexFunc(s.w.nodes, (*node).first); i >= 0 {
		return s.w.nodes[i]
	}
	return nil
}

// placed reports whether Consul's placement has the node.
func (s *statusRun) placed(n *node) bool {
	d, _ := s.w.consul.stored()
	return d.Has(n.name, n.diskID())
}
