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
	gauge("ringkv_ring_passing_nodes", "Nodes in the placement that pass their health checks.",
		func(v *placement.View) float64 { return float64(len(v.Nodes())) })
	gauge("ringkv_ring_down_nodes", "Nodes in the placement that fail their health checks.",
		func(v *placement.View) float64 { return float64(len(v.Down())) })
	gauge("ringkv_ring_evicted_nodes",
		"Nodes evicted from the placement for being down, until they return or are removed.",
		func(v *placement.View) float64 { return float64(len(v.Evicted())) })
	gauge("ringkv_ring_joining_nodes", "Healthy nodes that are not in the placement yet.",
		func(v *placement.View) float64 { return float64(len(v.Joining())) })
	gauge("ringkv_ring_refused_nodes", "Nodes ignored because their -replicas is below the placement's.",
		func(v *placement.View) float64 { return float64(len(v.Refused())) })
	gauge("ringkv_ring_foreign_nodes", "Running nodes that are ignored because they belong to another cluster.",
		func(v *placement.View) float64 { return float64(len(v.Foreign())) })
	gauge("ringkv_ring_age_seconds", "Staleness of the ring: time since Consul last confirmed it.",
		func(*placement.View) float64 { return s.Age().Seconds() })
	gauge("ringkv_membership_members", "Healthy nodes, whether in the placement or not.",
		func(v *placement.View) float64 { return float64(len(v.Nodes()) + len(v.Joining())) })
}

// registerConsul says how the program stands with Consul, as the first version did.
func (s *Source) registerConsul(metrics promauto.Factory, nodes *Nodes) {
	gauge := func(name, help string, labels prometheus.Labels, value func() float64) {
		metrics.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ringkv_membership_" + name, Help: help, ConstLabels: labels}, value)
	}
	gauge("skipped_entries", "Node registrations in Consul that are ignored as invalid.", nil,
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
		gauge("state", "1 for the state of service discovery: cold (no nodes are known yet), live (Consul responds) "+
			"or blind (Consul doesn't respond).",
			prometheus.Labels{"state": state}, func() float64 {
				if now() == state {
					return 1
				}
				return 0
			})
	}
}
