package httpapi

import (
	"cmp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// oldNames maps the deprecated names of metrics to the current ones, since alerts and dashboards
// may still use them. A metric without a current name is obsolete, and stays 0.
var oldNames = map[string]string{
	"ringkv_coordinator_careful_writes_total":      "ringkv_coordinator_two_phase_writes_total",
	"ringkv_coordinator_repairs_total":             "ringkv_coordinator_read_repairs_total",
	"ringkv_coordinator_second_attempts_total":     "ringkv_coordinator_retried_writes_total",
	"ringkv_keeper_holding":                        "ringkv_controller_active",
	"ringkv_keeper_proposals_total":                "ringkv_controller_proposals_total",
	"ringkv_membership_age_seconds":                "ringkv_ring_age_seconds",
	"ringkv_membership_errors_total":               "ringkv_consul_errors_total",
	"ringkv_membership_hash":                       "ringkv_ring_generation",
	"ringkv_membership_index":                      "ringkv_ring_generation",
	"ringkv_membership_index_resets_total":         "",
	"ringkv_membership_wakes_without_change_total": "",
	"ringkv_placement_index_resets_total":          "",
	"ringkv_ring_away_nodes":                       "ringkv_ring_down_nodes",
}

// withOldNames gathers metrics, and adds each one that has a deprecated name under that name, too.
func withOldNames(g prometheus.Gatherer) prometheus.GathererFunc {
	return func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		now := map[string]*dto.MetricFamily{"": {Type: dto.MetricType_COUNTER.Enum(),
			Metric: []*dto.Metric{{Counter: &dto.Counter{Value: new(0.0)}}}}}
		for _, f := range families {
			now[f.GetName()] = f
		}
		for old, name := range oldNames {
			if f := now[name]; f != nil {
				families = append(families, &dto.MetricFamily{Name: &old, Type: f.Type,
					Metric: f.Metric, Help: new("Deprecated name of " +
						cmp.Or(name, "a removed metric; always 0") + ".")})
			}
		}
		slices.SortFunc(families, func(a, b *dto.MetricFamily) int {
			return cmp.Compare(a.GetName(), b.GetName())
		})
		return families, err
	}
}
