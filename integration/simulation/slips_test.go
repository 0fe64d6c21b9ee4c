package simulation

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/hashring"
)

// A slip is a mistake of an operator, a wrong clock, or a bad day that no guarantee may depend on.
type slip struct {
	name   string
	play   func(s *slipRun, rng *rand.Rand)
	clocks clockError
}

// A clockError says how wrong a slip sets a clock.
type clockError int

const (
	clocksAgree clockError = iota
	withinSkew
	beyondSkew
)

// slips are drawn with equal odds. The power cut has the most variants, so it stands twice.
var slips = []slip{
	{"foreign-node", (*slipRun).foreignNode, clocksAgree},
	{"foreign-consul", (*slipRun).foreignConsul, clocksAgree},
	{"power-cut", (*slipRun).powerCut, clocksAgree},
	{"power-cut", (*slipRun).powerCut, clocksAgree},
	{"clock-ahead", (*slipRun).clockAhead, beyondSkew},
	{"clock-skew", (*slipRun).clockSkew, withinSkew},
	{"restart-lock", (*slipRun).restartAndLock, clocksAgree},
}

// A choiceFlag says which seeds play a kind of run: "some", "false", "true", or the name of one variant.
type choiceFlag struct {
	value string
	names []string
}

var withSlips = choiceFlag{value: "some"}

func init() {
	for _, s := range slips {
		withSlips.names = slices.Compact(append(withSlips.names, s.name))
	}
	flag.Var(&withSlips, "slips", "play a slip in place of the other faults of each seed, not only of one in "+
		"six; -slips=NAME chooses among "+strings.Join(withSlips.names, ", "))
}

// IsBoolFlag lets the flag stand without a value.
func (f *choiceFlag) IsBoolFlag() bool { return true }

// String implements flag.Value.
func (f *choiceFlag) String() string { return f.value }

// Set implements flag.Value.
func (f *choiceFlag) Set(text string) error {
	if known := slices.Concat(f.names, []string{"some", "true", "false"}); !slices.Contains(known, text) {
		return fmt.Errorf("want one of %s", strings.Join(known, ", "))
	}
	f.value = text
	return nil
}

// always reports whether the flag asks for its kind of run with every seed.
func (f *choiceFlag) always() bool { return f.value != "some" && f.value != "false" }

// byChance reports whether the seed is one of those that play the flag's kind of run unasked.
func (f *choiceFlag) byChance(w *world, purpose string) bool {
	return f.value == "some" && w.random(purpose).IntN(6) == 0 && !slices.Contains(onceFailed, w.seed)
}

// chooseSlip returns the slip that the seed plays, nil for none.
func (w *world) chooseSlip() *slip {
	if withSlips.value == "true" || withSlips.byChance(w, "whether a slip") {
		return &slips[w.random("which slip").IntN(len(slips))]
	}
	if i := slices.IndexFunc(slips, func(s slip) bool { return s.name == withSlips.value }); i >= 0 {
		return &slips[i]
	}
	return nil
}

// A slipRun is what a run has if a slip takes the place of its faults. The run keeps its users, its
// network and its judge. Other files have the parts that it adds:
//
//	foreign_test.go      a second cluster, and a second Consul
//	powercut_test.go     a power cut that costs Consul its data
//	clocks_test.go       wrong clocks, and versions that run ahead of right ones
//	slipusers_test.go    clients of Consul's API, with keys and locks of their own
//	backup_test.go       backups
//	slipjudge_test.go    the promises that those clients and backups are judged by
type slipRun struct {
	slip
	w        *world
	book     *requestBook
	keys     slipKeys
	sessions slipSessions

	mu      sync.Mutex // guards backups
	backups []backup
}

// slipSlots is the number of slots that a run with a slip has at least. A wrong placement may cost only
// one slot in ten.
const slipSlots = 12

// newSlipRun returns nil if the seed plays no slip. Otherwise it adapts the plan, so it must be called
// before any machine starts.
func newSlipRun(w *world) *slipRun {
	chosen := w.chooseSlip()
	if chosen == nil {
		return nil
	}
	p, rng := w.plan, w.random("slip plan")
	p.first, p.early, p.kinds = p.nodes, false, nil
	p.skew, p.ahead, p.behind = 0, 0, 0
	p.shortNodes, p.cacheBytes = 0, 0       // as for all users of locks
	p.history = max(p.history, muchHistory) // so that backups succeed
	p.lag = min(p.lag, 50*time.Millisecond) // see newsTravel
	slots := p.slotsOfKeys()
	for _, slot := range rng.Perm(hashring.Slots)[:slipSlots-len(slots)] {
		if slots = append(slots, slot); p.slots != nil {
			p.slots[slot] = true
		}
	}
	s := &slipRun{slip: *chosen, w: w, book: newRequestBook(w), keys: newSlipKeys(slots)}
	// Controllers take turns in the order of their names.
	for _, name := range pick(rng, "ABC", "xyz")[:pick(rng, 1, 1, 1, 3)] {
		w.strangers = append(w.strangers, w.newNode(string(name)))
	}
	return s
}

// disturb plays the slip while clients are at work, and returns when it is over.
func (s *slipRun) disturb() {
	w, rng := s.w, s.w.random("slip")
	w.advance(w.consul, pick(rng, 0, 0, 0, 0, 1, 3))
	s.fill(rng)
	time.Sleep(maxSkew + time.Second) // until history covers the present, and no ceiling lies ahead
	w.net.makeNoise()
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	clients.Go(func() { s.use(ctx) })
	clients.Go(func() { s.takeBackups(ctx) })
	w.trace.note("-", "the slip begins: %s", s.name)
	s.play(s, rng)
	time.Sleep(2 * time.Second)
	stop()
	clients.Wait()
}

// advance raises the generation of the placement in c without moving data, as earlier changes would have.
func (w *world) advance(c *consul, generations int) {
	for range generations {
		if d, modified := c.stored(); d != nil {
			w.placeIn(c, d, modified, d.Nodes)
		}
	}
}

// between returns a duration from least to most.
func between(rng *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(rng.Int64N(int64(most-least)))
}

// eventually reports whether holds returns true within limit.
func eventually(limit time.Duration, holds func() bool) bool {
	for end := time.Now().Add(limit); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}
