package simulation

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/oracle"
	"ringkv/node/store/disk/faulty"
)

// A world is all of one run. It lives in a synctest bubble.
type world struct {
	imports importLog
	batches batchLog
	writes  writeLog

	deletions *deletionLog

	seed      uint64
	plan      *plan
	trace     *trace
	net       *network
	consul    *consul
	nodes     []*node
	strangers []*node              // of a second cluster; only slips start them
	clone     atomic.Pointer[node] // has the name of a node and a copy of its disk; mostly nil
	gateways  []*gateway
	waiters   []*waiter
	streams   streamEffort // guarded by mu
	locks     *lockRun     // nil unless the plan has locks
	bank      *bank        // nil unless the plan has one
	slips     *slipRun     // nil unless a slip takes the place of the faults
	status    *statusRun   // nil unless the run judges the status
	history   *oracle.History
	expiring  *oracle.History // of keys that expire
	registry  *prometheus.Registry
	metrics   *coordinator.Metrics // of all processes
	tables    sync.Map             // *placement.Document -> []*placement.ReplicaSet
	lives     sync.WaitGroup       // of processes
	faults    sync.WaitGroup       // under way
	compared  [2]int               // statuses that reads confirmed: all keys served, and not

	sends func(*machine, *wire.Request) // called before a request is sent; may be nil

	mu        sync.Mutex // guards the rest
	failures  []string
	highest   uint64 // generation ever written
	written   int    // placements
	stirring  chan struct{}
	stirs     int
	left      map[string]int // operations that a key may yet have
	flying    map[string]int // operations under way
	sights    []oracle.Op
	checks    []checkCall[any] // see recorded
	ledger    ledger
	grown     growthEffort
	healed    bool // all faults have ended
	past      pastBook
	books     []*requestBook
	ended     bool       // the run is over
	disturbed bool       // more faults may begin
	ears      *rand.Rand // of overhear
	overheard int
	serials   int                       // of what crowds write
	owed      int                       // losses that nobody could be told of yet
	lists     int                       // that were complete
	snapshots int                       // complete lists of listSnapshot
	told      int                       // changes that waiting clients were told of
	compacted int                       // runs of segments
	sent      map[record.Version]string // values, by the versions under which clients know them
}

func newWorld(seed uint64) *world {
	start := time.Now()
	since := func() time.Duration { return time.Since(start) }
	w := &world{
		seed: seed, stirring: make(chan struct{}), ledger: newLedger(),
		left: map[string]int{}, flying: map[string]int{}, history: oracle.NewHistory(since),
		expiring: oracle.NewHistory(since),
		sent:     map[record.Version]string{}, deletions: newDeletionLog(),
	}
	w.plan = newPlan(w.random("plan"))
	w.plan.shortPages = seed%5 < 3
	w.registry = prometheus.NewRegistry()
	w.metrics = coordinator.NewMetrics(w.registry)
	w.trace = &trace{start: start, slots: map[int]bool{}}
	for _, key := range w.plan.keys {
		w.trace.slots[hashring.SlotOf(key)] = true
		w.left[key] = opsPerKey
	}
	w.ears = w.random("ears")
	w.net = newNetwork(w)
	w.consul = newConsul(w, "consul")
	for i := range w.plan.nodes {
		w.nodes = append(w.nodes, w.newNode(string(rune('a'+i))))
	}
	for i := range w.plan.gateways {
		w.gateways = append(w.gateways, &gateway{w: w, name: fmt.Sprint("g", i)})
	}
	return w
}

// random returns a generator for one purpose, made from the seed. What one part draws leaves the
// others alone. Several goroutines may use it at once.
func (w *world) random(purpose string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(purpose))
	return rand.New(&source{pcg: rand.NewPCG(w.seed, h.Sum64())})
}

// A source is a rand.Source that several goroutines may draw from.
type source struct {
	mu  sync.Mutex // guards pcg
	pcg *rand.PCG
}

// Uint64 implements rand.Source.
func (s *source) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pcg.Uint64()
}

// newNode returns a machine with an empty disk, for any cluster.
func (w *world) newNode(name string) *node {
	n := &node{w: w, name: name}
	n.disk.Store(faulty.New())
	n.port.Store(5000)
	return n
}

// node returns the node of any cluster that has the name, nil if none does.
func (w *world) node(name string) *node {
	named := func(n *node) bool { return n.name == name }
	if i := slices.IndexFunc(w.nodes, named); i >= 0 {
		return w.nodes[i]
	}
	if i := slices.IndexFunc(w.strangers, named); i >= 0 {
		return w.strangers[i]
	}
	return nil
}

// nodeAt is node for a member. Only its address tells a clone from the original.
func (w *world) nodeAt(m placement.Member) *node {
	if clone := w.clone.Load(); clone != nil && clone.member().Addr == m.Addr {
		return clone
	}
	return w.node(m.ID)
}

func (w *world) gateway(name string) *gateway {
	return w.gateways[slices.IndexFunc(w.gateways, func(g *gateway) bool { return g.name == name })]
}

func (w *world) machines() (all []*machine) {
	for _, n := range w.nodes {
		all = append(all, &n.machine)
	}
	for _, g := range w.gateways {
		all = append(all, &g.machine)
	}
	return all
}

// fail notes that a promise was broken.
func (w *world) fail(what string, args ...any) {
	text := fmt.Sprintf(what, args...)
	w.trace.note("-", "%s", "VIOLATION: "+text)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failures = append(w.failures, text)
}

// failed reports whether a promise was broken.
func (w *world) failed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.failures) > 0
}

// placed notes that a placement was written.
func (w *world) placed(d *placement.Document) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if wrong := w.noteGrowthLocked(d); wrong != "" {
		w.failures = append(w.failures, fmt.Sprintf("generation %d %s", d.Generation, wrong))
	}
	w.highest = max(w.highest, d.Generation)
	w.ledger.documents = append(w.ledger.documents, d)
	w.written++
	w.stirLocked()
}

// founded reports whether any node remembers a placement. None does if Consul has lost the first
// one before it got around. Then no node has accepted anything either.
func (w *world) founded() bool {
	for _, n := range w.nodes {
		if parts := n.look(); (parts != nil && parts.source.View() != nil) ||
			n.disk.Load().Bytes("placement.json") != nil {
			return true
		}
	}
	return false
}

// stir wakes the users: something is happening that they should be in the middle of.
func (w *world) stir() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stirLocked()
}

func (w *world) stirLocked() {
	close(w.stirring)
	w.stirs++
	w.stirring = make(chan struct{})
}

func (w *world) stirred() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stirring
}
