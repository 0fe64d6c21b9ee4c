package coordinator

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics count what the coordinator does.
type Metrics struct {
	read, write     prometheus.Observer
	hedges, repairs prometheus.Counter
	ballots         prometheus.Counter

	fast, twoPhase, retried prometheus.Counter // writes, by the path that they took
}

// NewMetrics returns metrics that are registered with reg, unless it is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	factory := promauto.With(reg)
	quorum := factory.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "ringkv_coordinator_quorum_seconds",
		Help:    "Time until a quorum had answered a read, or accepted a write.",
		Buckets: prometheus.ExponentialBuckets(0.0001, 2, 15),
	}, []string{"op"})
	counter := func(name, help string) prometheus.Counter {
		return factory.NewCounter(prometheus.CounterOpts{
			Name: "ringkv_coordinator_" + name + "_total", Help: help})
	}
	return &Metrics{
		read:    quorum.WithLabelValues("read"),
		write:   quorum.WithLabelValues("write"),
		hedges:  counter("hedges", "Reads that asked more replicas, as some were slow."),
		repairs: counter("read_repairs", "Reads that brought the newest value to replicas."),
		ballots: counter("ballots", "Ballots of conditional writes and difficult reads."),

		fast: counter("fast_writes", "PUTs that were sent at once, in one round trip."),
		twoPhase: counter("two_phase_writes",
			"PUTs that read versions first, as a replica was unwell."),
		retried: counter("retried_writes", "Writes sent again with a higher version."),
	}
}

func (m *Metrics) readTook(since time.Time) { m.read.Observe(time.Since(since).Seconds()) }
func (m *Metrics) wrote(since time.Time)    { m.write.Observe(time.Since(since).Seconds()) }
