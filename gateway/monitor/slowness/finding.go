// Package slowness names the node, gateway or Consul that stays slow, with the likely cause. Each node and gateway runs
// a Monitor, which logs its findings and exports them as a metric. The status merges those of a gateway and the nodes.
//
//	own commits, own timer ──► vitals ──► pongs ──► other programs
//	                             │
//	late pings and requests,     ▼
//	outages, others' vitals ──► judge ──► Findings ──► log, metric, status
//	Consul's lookups ────────────┘
//
// A component is slow only in comparison with the others, so load that slows down all of them blames none. Findings
// change no routing: requests avoid a late node within 50 ms anyway (see wire.Pool.Silent).
//
// Start reading at judge.
package slowness

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A Kind is a kind of component.
type Kind string

// The kinds.
const (
	Node    Kind = "node"
	Gateway Kind = "gateway"
	Consul  Kind = "consul"
)

// A Cause is the likely reason why a component is slow.
type Cause string

// The causes.
const (
	Restarts Cause = "restarts" // the process keeps crashing
	CPU      Cause = "cpu"      // the process waits for a CPU, or is paused
	Disk     Cause = "disk"     // commits are slow
	Network  Cause = "network"  // packets are lost or delayed, or the link flaps
	Unknown  Cause = "unknown"
)

// explains reports whether c can be the reason for the symptoms of other. A starved process has slow commits, for
// example, and late pongs.
func (c Cause) explains(other Cause) bool {
	rootFirst := []Cause{Restarts, CPU, Disk, Network, Unknown}
	return slices.Index(rootFirst, c) < slices.Index(rootFirst, other)
}

// A Finding says that a component is slow.
type Finding struct {
	Kind  Kind   `json:"kind"`
	Name  string `json:"name"` // the ID of a node or gateway, or "consul"
	Cause Cause  `json:"cause"`
	// Seconds is how long a commit of a slow disk takes, or a lookup in a slow Consul. Otherwise it is 0.
	Seconds float64 `json:"seconds,omitempty"`
	// SeenBy has the IDs of the programs that have found this.
	SeenBy []string `json:"seen_by"`
}

// A component is what a Finding is about.
type component struct {
	kind Kind
	name string
}

func (f Finding) component() component { return component{f.Kind, f.Name} }

// Merge returns one Finding for each component, with the cause that explains the others. They are sorted, nodes first.
func Merge(findings []Finding) []Finding {
	merged := []Finding{}
	for _, f := range findings {
		i := slices.IndexFunc(merged, func(m Finding) bool { return m.component() == f.component() })
		switch {
		case i < 0:
			merged = append(merged, f)
		case f.Cause.explains(merged[i].Cause):
			merged[i] = f
		case f.Cause == merged[i].Cause:
			merged[i].Seconds = max(merged[i].Seconds, f.Seconds)
			merged[i].SeenBy = slices.Compact(slices.Sorted(slices.Values(slices.Concat(merged[i].SeenBy, f.SeenBy))))
		}
	}
	slices.SortFunc(merged, func(a, b Finding) int { return cmp.Or(cmp.Compare(b.Kind, a.Kind), cmp.Compare(a.Name, b.Name)) })
	return merged
}

// Words returns a note of a few words for a table, a sentence on the trouble, and what to do about it.
func (f Finding) Words() (note, trouble, do string) {
	who, took := f.Name, time.Duration(f.Seconds*float64(time.Second)).Round(10*time.Millisecond)
	if f.Kind == Gateway {
		who = "gateway " + f.Name
	}
	switch {
	case f.Kind == Consul:
		return "", fmt.Sprintf("Consul answers slowly: a consistent read takes %s", took),
			"check the disk and the CPU of Consul's leader. Locks wait for it, and other requests for keys don't"
	case f.Cause == Restarts:
		return "keeps restarting", who + " keeps restarting", "see why in its log, and in the kernel's log for OOM kills"
	case f.Cause == CPU:
		return "waits for its CPU", who + " is slow, since it waits for its CPU",
			"check its CPU limit, what else runs on its machine, and whether that machine swaps or is paused"
	case f.Cause == Disk:
		return "disk is slow", fmt.Sprintf("%s has a slow disk: a commit takes %s", who, took),
			"find what else uses the disk, or whether its volume is throttled"
	case f.Cause == Network:
		return "network is slow", who + " has a slow or flapping network link",
			"check its link for packet loss, delay and outages"
	}
	return "responds late", who + " responds late to requests, for no known cause",
		"check how long its disk takes to read, and see its log"
}
