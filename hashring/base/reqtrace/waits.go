package reqtrace

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
)

// A Cause is something that a request waits for.
type Cause struct{ kind, name string }

// The causes that have no name.
var (
	Consul      = Cause{kind: "Consul"}
	Transaction = Cause{kind: "another transaction or lock"}
	SameKey     = Cause{kind: "other requests for the key"}
	SameFolder  = Cause{kind: "another read of the folder"}
	Quorum      = Cause{kind: "a quorum"} // between tries that too few replicas have answered
	Clock       = Cause{kind: "the clock"}
)

// Node is the wait for a node's response.
func Node(id string) Cause { return Cause{"node", id} }

// Admission is the wait for a capacity limit, by its name in the metrics.
func Admission(limit string) Cause { return Cause{"admission", limit} }

const (
	// notedFrom is the age of a request from which its waits are noted, so that quick requests allocate nothing. A wait
	// that ends later counts in full.
	notedFrom = 100 * time.Millisecond
	maxCauses = 64 // of one request
	maxShown  = 8
)

type wait struct {
	Cause
	total time.Duration
	until time.Time // when the latest wait ended
}

// Waited notes that a request has waited for a cause from since until now:
//
//	defer Waited(ctx, Consul, time.Now())
//
// Where goroutines of one request wait for the same cause at once, that time counts once.
func Waited(ctx context.Context, cause Cause, since time.Time) {
	n, now := Of(ctx), time.Now()
	if n == nil || n.Age(now) < notedFrom {
		return
	}
	n.withDetails(func(d *details) {
		i := slices.IndexFunc(d.waits, func(w wait) bool { return w.Cause == cause })
		switch {
		case i >= 0 && now.After(d.waits[i].until):
			w := &d.waits[i]
			// A wait that encloses the earlier ones is longer than their total.
			w.total = max(now.Sub(since), w.total+min(now.Sub(since), now.Sub(w.until)))
			w.until = now
		case i < 0 && len(d.waits) < maxCauses:
			d.waits = append(d.waits, wait{cause, now.Sub(since), now})
		}
	})
}

// Waits describes the longest waits, such as "node n2 1.9s, Consul 300ms". It leaves out those of under a tenth of the
// longest, so that a node which has answered promptly isn't named beside a late one.
func (n *Notes) Waits() string {
	var waits []wait
	n.withDetails(func(d *details) { waits = slices.Clone(d.waits) })
	slices.SortFunc(waits, func(a, b wait) int { return cmp.Or(cmp.Compare(b.total, a.total), cmp.Compare(a.name, b.name)) })
	var texts []string
	for _, w := range waits[:min(len(waits), maxShown)] {
		if w.total >= max(waits[0].total/10, time.Millisecond) {
			texts = append(texts, strings.TrimSpace(w.kind+" "+w.name)+" "+w.total.Round(time.Millisecond).String())
		}
	}
	return strings.Join(texts, ", ")
}
