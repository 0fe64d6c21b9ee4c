package coordinator

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics are the coordinator's Prometheus metrics: quorum latencies, and counts of hedges, repairs and ballots.
type Metrics struct {
	read, write     prometheus.Observer
	hedges, repairs prometheus.Counter
	ballots, aborts prometheus.Counter
	lastReplica     prometheus.Counter

	fast, twoPhase, retried prometheus.Counter // Puts without a read first, Puts with one, and retried writes
}

// NewMetrics returns metrics that are registered with reg, unless it is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	factory := promauto.With(reg)
	quorum := factory.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "ringkv_coordinator_quorum_seconds",
		Help:    "Quorum latency: time until a quorum responded to a read or accepted a write.",
		Buckets: prometheus.ExponentialBuckets(0.0001, 2, 15),
	}, []string{"op"})
	counter := func(name, help string) prometheus.Counter {
		return factory.NewCounter(prometheus.CounterOpts{
			Name: "ringkv_coordinator_" + name + "_total", Help: help})
	}
	return &Metrics{
		read:    quorum.WithLabelValues("read"),
		write:   quorum.WithLabelValues("write"),
		hedges:  counter("hedges", "Hedged reads, which asked further replicas because a replica was slow."),
		repairs: counter("read_repairs", "Read repairs: reads that updated stale replicas."),
		ballots: counter("ballots", "Ballots started by conditional writes, transactions and contended reads."),
		aborts: counter("transaction_aborts",
			"Attempts to abort a transaction that has held a key for too long, was abandoned, or failed to commit."),
		lastReplica: counter("last_replica_reads",
			"Requests with ?stale that were read from the last replica of a slot, because it had no quorum."),

		fast: counter("fast_writes", "Writes of ringkv's own keys on the fast path, which takes one round trip."),
		twoPhase: counter("two_phase_writes",
			"Writes of ringkv's own keys that read the current version first, because a replica was unhealthy."),
		retried: counter("retried_writes", "Writes retried with a higher version."),
	}
}

func (m *Metrics) observeRead(since time.Time)  { m.read.Observe(time.Since(since).Seconds()) }
func (m *Metrics) observeWrite(since time.Time) { m.write.Observe(time.Since(since).Seconds()) }
