package slowness

import (
	"slices"
	"time"
)

// This file has all rules and thresholds. It reads no clock, and keeps no state.

const (
	// A figure is what a program has measured in at least lasting of the last window seconds.
	window  = 15
	lasting = 6
	// persistent replaces lasting where only one side of a link has seen the lateness.
	persistent = 10
	// contrast is how many times worse than the others a component has to be.
	contrast = 3

	slowCommit    = 50 * time.Millisecond
	stalledCommit = time.Second            // a disk is slow from here on, even if all are
	slowStall     = 250 * time.Millisecond // of each second
	someStall     = 50 * time.Millisecond  // enough to explain late pongs
	busyWait      = 100 * time.Millisecond // a machine is saturated from here on
	slowLookup    = 150 * time.Millisecond // on top of the network's round trips
	flapping      = 2                      // outages or pauses; a single one is a restart, or a node that is down
	consulFlaps   = 3                      // stalls; a rolling restart of Consul's servers may have two elections
)

// vitals are what a program has measured of itself. A node's pongs carry them as JSON.
type vitals struct {
	Commit time.Duration `json:"commit,omitempty"` // how long a commit takes
	Stall  time.Duration `json:"stall,omitempty"`  // how much of each second the process waits for a CPU, in long waits
	Wait   time.Duration `json:"wait,omitempty"`   // the same with the short waits, which show a busy machine
	Pauses int           `json:"pauses,omitempty"` // recent stalls of about a second or more
	// Late and Outages are those of its typical link. They are high only if most of its links are bad.
	Late    int   `json:"late,omitempty"`
	Outages int   `json:"outages,omitempty"`
	Copying bool  `json:"copying,omitempty"` // the node receives data in a rebalance
	Uptime  int64 `json:"uptime"`            // in seconds
}

// A peer is a node as another program sees it.
type peer struct {
	id string
	// responds says that the node has answered a ping lately. Only then is it compared with others.
	responds bool
	vitals   vitals // from its last pong
	tells    bool   // the node has sent vitals, which it has from a second after its start

	latePings, lateRequests int  // seconds of the window that had one
	outages                 int  // recent ones
	restarted               bool // the node's process has started since the first recent outage
	named                   bool // a finding on it stands, and takes less to keep than to begin
}

// facts are all that a program knows at one moment.
type facts struct {
	self   component
	vitals vitals
	peers  []peer
	lookup time.Duration // how long a consistent read in Consul takes
	// lookupStalls is how often such a read has lately begun to take about a second or more. The last took stalledLookup.
	lookupStalls  int
	stalledLookup time.Duration
	// transit is what the distance to the farthest node, and this program's own queues, add to a round trip.
	transit time.Duration
}

// judge returns the components that are slow by these facts, without SeenBy.
func judge(f facts) (found []Finding) {
	add := func(c component, cause Cause, commit time.Duration) {
		if cause == Disk {
			found = append(found, Finding{Kind: c.kind, Name: c.name, Cause: cause, Seconds: commit.Seconds()})
		} else if cause != "" {
			found = append(found, Finding{Kind: c.kind, Name: c.name, Cause: cause})
		}
	}
	own := f.ownCause()
	add(f.self, own, f.vitals.Commit)
	for _, p := range f.peers {
		add(component{Node, p.id}, f.causeOf(p), p.vitals.Commit)
	}
	// A program that is starved, or has a bad link, finds Consul slow, too.
	canTell := (own == "" || own == Disk) && f.vitals.Late < lasting/2
	const trips = 3 // to a Consul server, from there to the leader, and from the leader to a quorum
	lookup := f.lookup
	if f.lookupStalls >= consulFlaps && f.vitals.Outages+f.vitals.Pauses == 0 {
		lookup = max(lookup, f.stalledLookup)
	}
	if canTell && lookup >= slowLookup+trips*f.transit {
		found = append(found, Finding{Kind: Consul, Name: string(Consul), Cause: Unknown, Seconds: lookup.Seconds()})
	}
	return found
}

// ownCause returns why this program is slow, or "" if it isn't.
func (f facts) ownCause() Cause {
	v, others := f.vitals, f.vitalsBesides(f.self.name)
	if cause := causeByVitals(v, others); cause != "" || len(others) < 2 {
		return cause
	}
	// Its links are to blame if most are bad, while the nodes get along with each other.
	isLate := v.Late >= persistent && v.Late >= contrast*highMedian(others, func(o vitals) int { return o.Late })
	flaps := v.Outages >= flapping && highMedian(others, func(o vitals) int { return o.Outages + o.Pauses }) == 0 &&
		!slices.ContainsFunc(f.peers, func(p peer) bool { return p.restarted })
	isBusy := max(v.Wait, lowMedian(others, wait)) >= busyWait
	if (isLate || flaps) && !isBusy {
		return Network
	}
	return ""
}

// causeOf returns why a node is slow, or "" if it isn't.
func (f facts) causeOf(p peer) Cause {
	if p.outages >= flapping && p.restarted {
		return Restarts
	}
	otherVitals := f.vitalsBesides(p.id)
	if cause := causeByVitals(p.vitals, otherVitals); cause != "" && p.responds {
		return cause
	}
	// A program with a bad link of its own finds all nodes late, so it needs a punctual one for comparison.
	others := slices.DeleteFunc(slices.Clone(f.peers), func(o peer) bool { return o.id == p.id || !o.responds })
	if len(others) == 0 {
		return ""
	}
	standsOut := func(least int, confirmed bool, count func(peer) int) bool {
		if confirmed {
			return count(p) >= least && count(p) >= contrast*lowMedian(others, count)
		}
		return count(p) >= least && count(p) >= 2*contrast*highMedian(others, count)
	}
	pings := func(p peer) int { return p.latePings }
	// Less evidence is enough if the node finds its own links late, too, and no copy explains that.
	confirms := p.vitals.Late >= lasting/2 && !p.vitals.Copying
	isLate := standsOut(persistent, false, pings) || (confirms && standsOut(lasting, true, pings)) ||
		(p.named && standsOut(lasting/2, true, pings))
	isCalm := lowMedian(otherVitals, wait) < busyWait // among saturated nodes, chance decides who is late
	isLate = isLate && isCalm
	flaps := standsOut(flapping, p.vitals.Outages >= flapping, func(p peer) int { return p.outages })
	stalls := p.vitals.Stall >= someStall || (flaps && p.vitals.Pauses > 0)
	switch {
	case (isLate || flaps) && !p.tells: // without vitals, a starved or crashing node looks like a bad link
		return Unknown
	case (isLate || flaps) && stalls:
		return CPU
	case isLate || flaps:
		return Network
	case isCalm && !p.vitals.Copying && standsOut(persistent, false, func(p peer) int { return p.lateRequests }):
		return Unknown
	}
	return ""
}

// causeByVitals returns why a program is slow by its own measurements, or "" if it isn't.
func causeByVitals(v vitals, others []vitals) Cause {
	allowance := time.Duration(1)
	if v.Copying {
		allowance = 3 // the copy keeps its disk and its CPU busier than those of the others
	}
	// On a saturated machine, the busiest process waits about three times as long as the others.
	starves := v.Stall >= max(allowance*slowStall, 2*contrast*lowMedian(others, wait))
	pauses := v.Pauses >= max(flapping, contrast*lowMedian(others, func(o vitals) int { return o.Pauses }))
	commit := lowMedian(others, func(o vitals) time.Duration { return o.Commit })
	// A commit also waits for a CPU several times. On a saturated machine, that makes it take up to half of Wait.
	commitsSlowly := v.Commit >= max(allowance*slowCommit, contrast*commit, v.Wait*2/3)
	switch canCompare := len(others) > 0; {
	case canCompare && (starves || pauses):
		return CPU
	case v.Commit >= stalledCommit, canCompare && commitsSlowly:
		return Disk
	}
	return ""
}

func wait(v vitals) time.Duration { return v.Wait }

// vitalsBesides returns the current vitals of all nodes but one.
func (f facts) vitalsBesides(id string) (all []vitals) {
	if f.self.kind == Node && f.self.name != id {
		all = append(all, f.vitals)
	}
	for _, p := range f.peers {
		if p.id != id && p.responds && p.tells {
			all = append(all, p.vitals)
		}
	}
	return all
}

type figure interface{ int | time.Duration }

// lowMedian returns the median of a figure, or the lower of the two middle ones. It returns 0 for an empty list.
func lowMedian[T any, F figure](list []T, of func(T) F) F {
	return nthLowest(list, of, (len(list)-1)/2)
}

// highMedian is lowMedian with the higher of the two middle figures.
func highMedian[T any, F figure](list []T, of func(T) F) F { return nthLowest(list, of, len(list)/2) }

func nthLowest[T any, F figure](list []T, of func(T) F, n int) F {
	if len(list) == 0 {
		return 0
	}
	figures := make([]F, len(list))
	for i, item := range list {
		figures[i] = of(item)
	}
	slices.Sort(figures)
	return figures[n]
}
