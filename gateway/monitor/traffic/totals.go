package traffic

import (
	"maps"
	"math"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
)

// totals is one sample of the counters, which are cumulative since the program started.
type totals struct {
	requests, failed float64
	// buckets is the quorum latency histogram: cumulative counts by upper bound in seconds.
	buckets map[float64]uint64
}

// keyRoutes are the routes whose requests are counted.
var keyRoutes = []string{"/kv", "/v1/kv", "/v1/txn"}

// serverErrors are the outcomes that are the cluster's fault rather than the client's.
var serverErrors = []string{"internal", "no_ring", "not_ready", "outcome_unknown", "overloaded",
	"quorum_unavailable"}

// read samples the metrics. Latency comes from the coordinator rather than the HTTP server, where a
// blocking query may take minutes.
func (h *History) read() totals {
	t := totals{buckets: map[float64]uint64{}}
	families, _ := h.metrics.Gather() // a partial result is good enough for a chart
	for _, family := range families {
		for _, m := range family.Metric {
			switch family.GetName() {
			case "ringkv_http_requests_total":
				if slices.Contains(keyRoutes, label(m, "route")) {
					t.requests += m.Counter.GetValue()
					if slices.Contains(serverErrors, label(m, "outcome")) {
						t.failed += m.Counter.GetValue()
					}
				}
			case "ringkv_coordinator_quorum_seconds":
				for _, b := range m.Histogram.Bucket {
					t.buckets[b.GetUpperBound()] += b.GetCumulativeCount()
				}
				t.buckets[math.Inf(1)] += m.Histogram.GetSampleCount()
			}
		}
	}
	return t
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.Label {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// since returns the rates and latencies of the interval between an earlier sample and t.
func (t *totals) since(before *totals, took time.Duration) Point {
	buckets := maps.Clone(t.buckets)
	for bound, n := range before.buckets {
		buckets[bound] -= n
	}
	return Point{
		Requests: (t.requests - before.requests) / took.Seconds(),
		Failed:   (t.failed - before.failed) / took.Seconds(),
		Median:   quantile(buckets, 0.5),
		P99:      quantile(buckets, 0.99),
	}
}

// quantile estimates the q-quantile as Prometheus's histogram_quantile does, by linear interpolation
// within a bucket. A quantile above the highest finite bound is reported as that bound.
func quantile(buckets map[float64]uint64, q float64) float64 {
	want := q * float64(buckets[math.Inf(1)])
	lower, below := 0.0, 0.0
	for _, bound := range slices.Sorted(maps.Keys(buckets)) {
		n := float64(buckets[bound])
		if n > below && n >= want {
			if math.IsInf(bound, 1) {
				return lower
			}
			return lower + (bound-lower)*(want-below)/(n-below)
		}
		lower, below = bound, n
	}
	return 0
}
