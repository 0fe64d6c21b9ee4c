// Package distance says how far each node is from this program: the time of a round trip on the network. Distances
// decide which nodes are asked first, which send the values, and how long to wait. They never decide how many answers
// are needed, so a wrong one costs only time.
//
//	answers of a node ──► Estimate ──► Source, which wire.Pool is ──► Meter, with the placement's zones ──► Table
package distance

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"ringkv/hashring/placement"
)

const (
	jitter       = 300 * time.Microsecond // zones whose round trips differ by less are equally far
	refreshEvery = 100 * time.Millisecond
)

// A Source returns the distance to a node by its id, or 0 if that is unknown.
type Source interface {
	RoundTrip(node string) time.Duration
}

// A Table has the distances to the nodes of a placement. It is immutable. In a nil Table, all nodes are next door.
type Table struct {
	doc    *placement.Document
	made   time.Time
	trips  map[string]time.Duration // round-trip times by node ID; the same for nodes that count as equally far
	differ bool
	most   time.Duration
}

// newTable gives the nodes of a zone the distance of its nearest, so that they share the load, unless one is far beyond
// that. The same goes for nodes without a zone. A node in an unknown zone counts as near, and so gets asked.
func newTable(from Source, doc *placement.Document, now time.Time) *Table {
	t, zones := &Table{doc: doc, made: now, trips: map[string]time.Duration{}}, map[string]time.Duration{}
	for _, n := range doc.Nodes {
		if trip := from.RoundTrip(n.ID); trip > 0 {
			t.trips[n.ID], zones[n.Zone] = trip, min(cmp.Or(zones[n.Zone], trip), trip)
		}
	}
	for _, n := range doc.Nodes {
		if !isFarther(t.trips[n.ID], zones[n.Zone], queueing) {
			t.trips[n.ID] = zones[n.Zone]
		}
	}
	byTrip := func(a, b string) int { return cmp.Compare(t.trips[a], t.trips[b]) }
	for i, id := range slices.SortedFunc(maps.Keys(t.trips), byTrip) {
		if i == 0 || isFarther(t.trips[id], t.most, jitter) {
			t.most, t.differ = t.trips[id], i > 0
		}
		t.trips[id] = t.most
	}
	return t
}

// To returns the distance to a node. One outside of the placement counts as the farthest.
func (t *Table) To(node string) time.Duration {
	if t.Differ() {
		if trip, placed := t.trips[node]; placed {
			return trip
		}
	}
	return t.Farthest()
}

// Farthest returns the longest distance.
func (t *Table) Farthest() time.Duration {
	if t == nil {
		return 0
	}
	return t.most
}

// Nearest returns the shortest distance.
func (t *Table) Nearest() time.Duration {
	if !t.Differ() {
		return t.Farthest()
	}
	return slices.Min(slices.Collect(maps.Values(t.trips)))
}

// Differ reports whether some nodes are clearly nearer than others.
func (t *Table) Differ() bool { return t != nil && t.differ }

// Compare orders nodes by their ids, the nearest first.
func (t *Table) Compare(a, b string) int { return cmp.Compare(t.To(a), t.To(b)) }

// NearestFirst sorts nodes by their distance, and keeps the order of those that are equally far.
func NearestFirst[N any](t *Table, nodes []N, id func(N) string) {
	if t.Differ() {
		slices.SortStableFunc(nodes, func(a, b N) int { return t.Compare(id(a), id(b)) })
	}
}

// ToQuorum returns the time within which the network lets so many of the replicas answer, if those that pass their
// checks are enough.
func (t *Table) ToQuorum(size int, replicas []placement.Replica) time.Duration {
	if !t.Differ() {
		return t.Farthest()
	}
	trips := make([]time.Duration, 1, 8)
	for _, r := range replicas {
		if r.Passing {
			trips = append(trips, t.To(r.ID))
		}
	}
	if slices.Sort(trips); size < len(trips) {
		return trips[size]
	}
	return t.most
}

// A Meter keeps a recent Table. It is safe for concurrent use.
type Meter struct {
	Source Source // without one, all tables are nil
	last   atomic.Pointer[Table]
}

// Table returns the distances to the nodes of a view, which may be nil.
func (m *Meter) Table(view *placement.View, now time.Time) *Table {
	if m.Source == nil || view == nil {
		return nil
	}
	t := m.last.Load()
	if t == nil || t.doc != view.Document() || now.Sub(t.made) >= refreshEvery {
		t = newTable(m.Source, view.Document(), now)
		m.last.Store(t)
	}
	return t
}
