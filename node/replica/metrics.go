package replica

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics count what a replica does, and what is done to keep it the same as the others.
type Metrics struct {
	records, commits, failures, skewed prometheus.Counter
	dropped, collected                 prometheus.Counter
	heldWrites, heldSeconds            prometheus.Counter
	repaired                           *prometheus.CounterVec
	commitTime                         prometheus.Histogram
	behind                             prometheus.Gauge
	compared                           atomic.Int64 // last anti-entropy round, in Unix nanoseconds
}

// NewMetrics registers the replica's metrics, unless reg is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	metrics := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return metrics.NewCounter(prometheus.CounterOpts{
			Name: "ringkv_replica_" + name, Help: help})
	}
	m := &Metrics{
		records:  counter("records_total", "Records committed to disk."),
		commits:  counter("commits_total", "Group commits: batches written with one fsync each."),
		failures: counter("commit_failures_total", "Group commits that failed with a disk error."),
		commitTime: metrics.NewHistogram(prometheus.HistogramOpts{Name: "ringkv_replica_commit_seconds",
			Help:    "Time to write a group commit to the disk, including its fsync.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}}),
		skewed: counter("too_far_ahead_total",
			"Writes rejected for clock skew: their version was beyond -max-clock-skew."),
		heldWrites: counter("held_writes_total",
			"Writes that have waited for a hold, by which the list of a busy folder becomes a snapshot."),
		heldSeconds: counter("held_write_seconds_total", "Time that writes have waited for the holds of lists, added up."),
		dropped: counter("dropped_slots_total",
			"Slots deleted from this node after their handoff to other nodes."),
		collected: counter("tombstones_collected_total",
			"Tombstones garbage-collected after all replicas had them."),
		repaired: metrics.NewCounterVec(prometheus.CounterOpts{
			Name: "ringkv_replica_repaired_records_total",
			Help: "Repaired records: fetched from or pushed to another replica by anti-entropy, " +
				"or replaced after damage on this node's disk.",
		}, []string{"how"}),
		behind: metrics.NewGauge(prometheus.GaugeOpts{Name: "ringkv_replica_slots_behind",
			Help: "Slots whose replicas differed in the last anti-entropy round."}),
	}
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "ringkv_replica_comparison_age_seconds",
		Help: "Time since this node's last anti-entropy round; -1 before the first.",
	}, m.age)
	for _, how := range []string{"fetched", "pushed", "damage"} {
		m.repaired.WithLabelValues(how)
	}
	return m
}

func (m *Metrics) age() float64 {
	at := m.compared.Load()
	if at == 0 {
		return -1
	}
	return time.Since(time.Unix(0, at)).Seconds()
}

func (m *Metrics) committed(records int, took time.Duration, err error) {
	m.commitTime.Observe(took.Seconds())
	if err != nil {
		m.failures.Inc()
	} else if records > 0 {
		m.commits.Inc()
		m.records.Add(float64(records))
	}
}

func (m *Metrics) held(waited time.Duration) {
	m.heldWrites.Inc()
	m.heldSeconds.Add(waited.Seconds())
}

// Repaired counts records that a replica lacked: "fetched", "pushed" or "damage".
func (m *Metrics) Repaired(how string, records int) {
	m.repaired.WithLabelValues(how).Add(float64(records))
}

// Compared notes the end of a comparison, which found so many slots in which replicas differ.
func (m *Metrics) Compared(behind int) {
	m.behind.Set(float64(behind))
	m.compared.Store(time.Now().UnixNano())
}
