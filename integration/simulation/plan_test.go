package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring"
)

const (
	opsPerKey = 78 // of users; those of the judge come on top, within oracle.MaxLinearOps
	users     = 7

	muchHistory = 1 << 20 // bytes of old files: more than there are, unless all slots are there
)

// A plan is what kind of run it is. Each run has some kinds of faults and not others, since faults
// can hide each other (Groce et al., "Swarm Testing", ISSTA 2012).
type plan struct {
	nodes, first int // machines for nodes, and how many of them start at once
	gateways     int
	keys         []string
	mix          mix
	pace         time.Duration // mean, from one operation of a user to the next in a burst
	early        bool          // faults begin before there is a placement
	length       time.Duration // of the faults
	between      time.Duration // mean, from one fault to the next
	kinds        []kind
	moves        int // placements that an operator may write

	slots     *[hashring.Slots]bool // that the run has; nil for all
	bulk      time.Duration         // mean, of what a page of a slot takes longer
	lose      float64               // share of messages
	late      float64               // share of messages that take a second longer
	slow      time.Duration         // mean of what messages take longer
	lag       time.Duration         // mean, until clients see what is new in Consul
	sync      time.Duration         // mean, of half a write to the disk
	segment   int64                 // bytes
	history   int64                 // bytes of old files
	timeout   time.Duration         // of operations
	rebalance time.Duration
	upkeep    time.Duration // from one round to the next
	marks     time.Duration // from one update of a high-water mark to the next; 0 as shipped
	collect   time.Duration // age of the tombstones that are given up
	skew      time.Duration // of clocks at the start, at most
	ahead     time.Duration // of the first gateway's clock, besides
	behind    time.Duration // of the last gateway's clock, besides

	shortPages bool  // nodes send one key in each page of a snapshot; set by newWorld
	shortNodes int   // so many of the nodes have no capacity for scans and change feeds
	cacheBytes int64 // of the first gateway's folder cache; 0 for enough
	locks      bool  // users use locks instead of plain keys: see lockRun
	bank       bool  // users write several keys in one step instead: see bank

	smallFolder int  // see replica.Options; set by planDeletions
	deletions   bool // plain keys are deleted recursively; set by planDeletions

	imports   bool             // set by planImports
	growth    growth           // set by planGrowth
	distances [3]time.Duration // set by planDistances

	keepsHistory bool          // nodes retain the history of the whole run, and changes wait for backfills
	backfillLag  time.Duration // what each backfill takes longer
}

func (p *plan) retention() time.Duration {
	if p.keepsHistory {
		return 24 * time.Hour
	}
	return time.Minute
}

// A mix says how many of twenty operations are of which kind; the others are reads.
type mix struct{ deletes, swaps, puts int }

func newPlan(rng *rand.Rand) *plan {
	p := &plan{
		nodes:    4 + rng.IntN(2),
		gateways: 3,
		early:    rng.IntN(4) == 0,
		length:   time.Duration(15+rng.IntN(20)) * time.Second,
		between:  pick(rng, 300*time.Millisecond, time.Second, 2*time.Second),
		moves:    2 + rng.IntN(6),
		mix:      pick(rng, mix{2, 3, 6}, mix{1, 8, 5}, mix{6, 2, 6}),
		pace:     pick(rng, 500*time.Microsecond, 3*time.Millisecond, 10*time.Millisecond),

		bulk:      pick(rng, 0, 50*time.Millisecond, time.Second),
		lose:      pick(rng, 0, 0, 0.01, 0.1),
		late:      pick(rng, 0, 0, 0.01, 0.05),
		slow:      pick(rng, 0, 0, time.Millisecond, 10*time.Millisecond),
		lag:       pick(rng, time.Millisecond, time.Millisecond, 50*time.Millisecond, time.Second),
		sync:      pick(rng, 20*time.Microsecond, 200*time.Microsecond, 2*time.Millisecond),
		segment:   pick[int64](rng, 2<<10, 4<<10, 16<<10),
		timeout:   pick(rng, 300*time.Millisecond, time.Second, 2*time.Second),
		rebalance: pick(rng, 0, 4*time.Second, 10*time.Second),
		upkeep:    pick(rng, time.Second, 3*time.Second, 20*time.Second),
		collect:   pick(rng, time.Second, time.Second, 3*time.Second, 10*time.Minute),
		skew:      pick(rng, 0, 100*time.Millisecond, 2*time.Second),
		ahead:     pick(rng, 0, 100*time.Millisecond, 2*time.Second),
		behind:    pick(rng, 0, 3*time.Second, 15*time.Second),
		history:   pick[int64](rng, 20<<10, muchHistory),
	}
	p.first = p.nodes - rng.IntN(2)
	for _, k := range kinds {
		if rng.IntN(5) < 2 {
			p.kinds = append(p.kinds, k)
		}
	}
	if rng.IntN(4) > 0 {
		p.kinds = append(p.kinds, storms...)
	}
	p.keys = chooseKeys(rng, pick(rng, 0, 3, 6))
	if rng.IntN(50) == 0 {
		p.bulk = 0 // the slots are all there, and take the time and the room that they take
		p.segment, p.history = 64*p.segment, 64*p.history
	} else {
		p.slots = new([hashring.Slots]bool)
		for _, key := range p.keys {
			p.slots[hashring.SlotOf(key)] = true
		}
	}
	p.shortNodes, p.cacheBytes = pick(rng, 0, 0, 0, 0, 1, 3), pick[int64](rng, 0, 0, 0, 1, 6<<10)
	if p.locks = p.slots != nil && rng.IntN(3) == 0; p.locks {
		p.shortNodes, p.cacheBytes = 0, 0 // the lists of locks need feeds, and space in the cache
		p.kinds = append(p.kinds, kind{"hide sessions", hideSessions},
			kind{"ambush", ambushOne}, kind{"ambush", ambushOne})
	}
	if p.bank = p.slots != nil && !p.locks && rng.IntN(4) == 0; p.bank {
		p.shortNodes, p.cacheBytes = 0, 0
	}
	return p
}

// slotsOfKeys returns the slots of the keys, each once.
func (p *plan) slotsOfKeys() (slots []int) {
	for _, key := range p.keys {
		if !slices.Contains(slots, slotOf(key)) {
			slots = append(slots, slotOf(key))
		}
	}
	return slots
}

// has reports whether the run has the slot. Most runs have only a few slots: all are alike, and a
// thousand take a thousand times as long.
func (p *plan) has(slot int) bool { return p.slots == nil || p.slots[slot] }

func pick[T any](rng *rand.Rand, of ...T) T { return of[rng.IntN(len(of))] }

// chooseKeys returns keys of three slots: at least one of each, and two plus more of one.
func chooseKeys(rng *rand.Rand, more int) (keys []string) {
	bySlot := map[int][]string{}
	var first []int // slots, in the order in which they were found
	for i := rng.IntN(100_000); len(keys) == 0; i++ {
		key := fmt.Sprint("k", i)
		slot := hashring.SlotOf(key)
		if bySlot[slot] = append(bySlot[slot], key); len(bySlot[slot]) == 1 && len(first) < 2 {
			first = append(first, slot)
		}
		if len(bySlot[slot]) == 2+more && slot != first[0] && slot != first[1] {
			keys = append(bySlot[slot], bySlot[first[0]]...)
			keys = append(keys, bySlot[first[1]]...)
		}
	}
	return keys
}
