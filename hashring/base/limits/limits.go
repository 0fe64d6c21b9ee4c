// Package limits enforces the capacity limits of a node or gateway, and makes them visible. To add one:
//
//  1. Declare it, with a literal name, on the program's Set. Handlers find that in httpapi.Router.Limits.
//
//  2. Enforce it with a Queue for work (queue.go), or a Budget for memory (budget.go). Return their errors as
//     they are: clients get them as `overloaded`. A limit that evicts or drops calls Reached itself.
//     No client may hold all of it. Queue.Acquire sees to that for short work, Queue.Hold for long work, and
//     Budget.OpenFor for memory.
//
//     // Once, at the start:
//     limit := set.Declare("imports", maxImports, "imports at a time", "run fewer")
//     imports := limit.Queue(maxImports, 5*time.Second, "too many imports: try again in a moment")
//     // For each request:
//     if err := imports.Acquire(ctx, 1); err != nil { return err }
//     defer imports.Release(1)
//
//  3. Add its row to deploy/docs/reference-limits.md, which a test holds against the declarations.
//     A test of the limit gets its Set from limitstest.Expect.
//
// The limit then shows in the metrics, and for ten minutes after it was reached in /status, /cluster, the
// gateway's page and `ringkv status`.
package limits

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"ringkv/hashring/base/limits/clients"
)

// shownFor is how long a limit is reported after it was last reached.
const shownFor = 10 * time.Minute

// A Set holds the limits of one program. It is safe for concurrent use. A nil Set records nothing.
type Set struct {
	metrics promauto.Factory
	clients clients.Table

	mu     sync.Mutex // guards limits
	limits map[string]*Limit
}

// New returns an empty Set that adds its metrics to reg, which may be nil.
func New(reg prometheus.Registerer) *Set {
	return &Set{metrics: promauto.With(reg), limits: map[string]*Limit{}}
}

// Clients returns the clients among which the limits are shared. For a nil Set, it returns a new Table each time.
func (s *Set) Clients() *clients.Table {
	if s == nil {
		return new(clients.Table)
	}
	return &s.clients
}

// A Limit counts how often one limit is reached. A nil Limit records nothing.
type Limit struct {
	declared Report
	gauge    prometheus.Gauge
	count    atomic.Int64
	last     atomic.Int64            // Unix nanoseconds
	binding  atomic.Pointer[binding] // nil unless ReachedAt was called
}

// A binding is the value at which a limit was last reached, and the advice for that.
type binding struct {
	value int64
	do    string
}

// A Report describes a limit that was reached recently.
type Report struct {
	Name  string    `json:"name"`
	Value int64     `json:"value"`
	What  string    `json:"what"`  // what Value counts
	Do    string    `json:"do"`    // advice for the operator
	Count int64     `json:"count"` // times that it was reached since the program started
	Last  time.Time `json:"last"`
}

// Declare adds a limit, or returns the one that already has this name.
//
// name is in snake_case. what completes "reached its limit of <value> ...", as "blocking queries"
// does; for memory, begin it with "bytes of". do tells an operator what to do, in lower case and
// without a full stop.
func (s *Set) Declare(name string, value int, what, do string) *Limit {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.limits[name]; l != nil {
		return l
	}
	l := &Limit{declared: Report{Name: name, Value: int64(value), What: what, Do: do}}
	s.limits[name] = l
	labels := prometheus.Labels{"limit": name}
	l.gauge = s.metrics.NewGauge(prometheus.GaugeOpts{Name: "ringkv_limit", ConstLabels: labels,
		Help: "Configured value of a capacity limit."})
	l.SetValue(value)
	s.metrics.NewCounterFunc(prometheus.CounterOpts{Name: "ringkv_limit_reached_total",
		ConstLabels: labels, Help: "Times that a capacity limit was reached."},
		func() float64 { return float64(l.count.Load()) })
	return l
}

// SetValue changes the value in the metric of a limit. Such a limit gives its Report the value with ReachedAt.
func (l *Limit) SetValue(value int) {
	if l != nil {
		l.gauge.Set(float64(value))
	}
}

// Reached notes that the limit has just refused, dropped or delayed something. It takes no lock and
// doesn't allocate, so it may be called for every refused request.
func (l *Limit) Reached() {
	if l != nil {
		l.last.Store(time.Now().UnixNano())
		l.count.Add(1)
	}
}

// ReachedAt is Reached for a limit that varies with what else is in use. value and do replace the declared ones in its
// Report.
func (l *Limit) ReachedAt(value int, do string) {
	if l != nil {
		l.binding.Store(&binding{int64(value), do})
		l.Reached()
	}
}

// Recent returns the limits that were reached within the last ten minutes, sorted by name. The
// result is never nil, so that it is an array in JSON.
func (s *Set) Recent() []Report {
	recent := []Report{}
	if s == nil {
		return recent
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.limits)) {
		l := s.limits[name]
		r := l.declared
		if b := l.binding.Load(); b != nil {
			r.Value, r.Do = b.value, b.do
		}
		r.Count, r.Last = l.count.Load(), time.Unix(0, l.last.Load()).UTC()
		if r.Count > 0 && time.Since(r.Last) < shownFor {
			recent = append(recent, r)
		}
	}
	return recent
}

// ErrOverloaded means that the gateway, the replicas or the key have too many requests waiting.
var ErrOverloaded = errors.New("overloaded")
