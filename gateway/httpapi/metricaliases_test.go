package httpapi

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

// An alarm that names a metric as earlier versions did sees the same values.
func TestMetricsHaveTheirOldNames(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	proposals := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "ringkv_controller_proposals_total", Help: "Proposals."}, []string{"outcome"})
	reg.MustRegister(proposals)
	proposals.WithLabelValues("written").Add(3)
	err := testutil.GatherAndCompare(withOldNames(reg), strings.NewReader(`
# HELP ringkv_controller_proposals_total Proposals.
# TYPE ringkv_controller_proposals_total counter
ringkv_controller_proposals_total{outcome="written"} 3
# HELP ringkv_keeper_proposals_total Deprecated name of ringkv_controller_proposals_total.
# TYPE ringkv_keeper_proposals_total counter
ringkv_keeper_proposals_total{outcome="written"} 3
# HELP ringkv_placement_index_resets_total Deprecated name of a removed metric; always 0.
# TYPE ringkv_placement_index_resets_total counter
ringkv_placement_index_resets_total 0
`), "ringkv_controller_proposals_total", "ringkv_keeper_proposals_total",
		"ringkv_placement_index_resets_total", "ringkv_ring_away_nodes")
	if err != nil {
		t.Error(err)
	}
}
