package membership

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"ringkv/hashring/placement"
)

// register adds gauges of the view; they are 0 while there is none.
func (s *Source) register(metrics promauto.Factory) {
	gauge := func(name, help string, value func(*placement.View) float64) {
		metrics.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			if view := s.View(); view != nil {
				return value(view)
			}
			return 0
		})
	}
	gauge("ringkv_ring_generation", "Generation of the placement in use.",
		func(v *placement.View) float64 { return float64(v.Generation()) })
	gauge("ringkv_ring_passing_nodes", "Nodes of the placement that pass their checks.",
		func(v *placement.View) float64 { return float64(len(v.Nodes())) })
	gauge("ringkv_ring_down_nodes", "Nodes of the placement that don't pass their checks.",
		func(v *placement.View) float64 { return float64(len(v.Down())) })
	gauge("ringkv_ring_evicted_nodes",
		"Nodes that were taken out of the placement for being down, and are neither back nor given up.",
		func(v *placement.View) float64 { return float64(len(v.Evicted())) })
	gauge("ringkv_ring_joining_nodes", "Passing nodes that aren't in the placement yet.",
		func(v *placement.View) float64 { return float64(len(v.Joining())) })
	gauge("ringkv_ring_refused_nodes", "Nodes ignored because their -replicas differ.",
		func(v *placement.View) float64 { return float64(len(v.Refused())) })
	gauge("ringkv_ring_age_seconds", "Time since Consul last confirmed the ring.",
		func(*placement.View) float64 { return s.Age().Seconds() })
	gauge("ringkv_membership_members", "Passing nodes, be they in the placement or not.",
		func(v *placement.View) float64 { return float64(len(v.Nodes()) + len(v.Joining())) })
}

// registerConsul says how the program stands with Consul, as the first version did.
func (s *Source) registerConsul(metrics promauto.Factory, nodes *Nodes) {
	gauge := func(name, help string, labels prometheus.Labels, value func() float64) {
		metrics.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ringkv_membership_" + name, Help: help, ConstLabels: labels}, value)
	}
	gauge("skipped_entries", "Registrations of nodes in Consul that make no sense.", nil,
		func() float64 { return float64(nodes.skipped.Load()) })
	now := func() string {
		switch {
		case s.Members.Snapshot() == nil:
			return "cold"
		case s.Trouble() != nil:
			return "blind"
		}
		return "live"
	}
	for _, state := range []string{"cold", "live", "blind"} {
		gauge("state", "1 for what is true: no nodes are known yet, Consul answers, or it doesn't.",
			prometheus.Labels{"state": state}, func() float64 {
				if now() == state {
					return 1
				}
				return 0
			})
	}
}
