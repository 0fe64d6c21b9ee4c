package simulation

import (
	"flag"
	"time"
)

// This file spreads the machines of some runs over three zones, evenly or with one zone far away.

var withDistances = choiceFlag{value: "some"}

func init() {
	flag.Var(&withDistances, "distances", "put zones apart in each seed with the usual faults and a long enough timeout, "+
		"not only in one of six")
}

// planDistances sets the round trips between the zones 0 and 1, 0 and 2, and 1 and 2.
func (w *world) planDistances() {
	if w.slips == nil && w.plan.slots != nil && w.plan.timeout >= time.Second &&
		(withDistances.always() || withDistances.byChance(w, "whether distances")) {
		const ms = time.Millisecond
		w.plan.distances = pick(w.random("distances"), [3]time.Duration{10 * ms, 10 * ms, 10 * ms},
			[3]time.Duration{40 * ms, 40 * ms, 40 * ms}, [3]time.Duration{2 * ms, 40 * ms, 40 * ms})
		const farthest = 150 * ms // a timeout has to be ten round trips or more
		if w.plan.timeout >= 10*farthest && w.random("one far zone").IntN(2) == 0 {
			w.plan.distances = [3]time.Duration{2 * ms, farthest, farthest}
		}
	}
}

// roundTrip returns the distance between two machines. Consul is near to all.
func (p *plan) roundTrip(from, to string) time.Duration {
	if p.distances[0] == 0 || from == "consul" || to == "consul" {
		return 0
	}
	a, b := from[len(from)-1]%3, to[len(to)-1]%3
	if a == b {
		return 0
	}
	return p.distances[a+b-1]
}

// RoundTrip implements distance.Source.
func (p *peers) RoundTrip(node string) time.Duration {
	return p.by.m.w.plan.roundTrip(p.by.m.name, node) + time.Nanosecond
}
