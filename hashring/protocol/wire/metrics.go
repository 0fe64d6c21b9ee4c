package wire

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// common are the metrics that both ends of the connections have. A call writes a whole batch.
type common struct {
	conns         prometheus.Gauge
	writes, bytes prometheus.Counter
}

func (c common) wrote(n int64) {
	c.writes.Inc()
	c.bytes.Add(float64(n))
}

type serverMetrics struct {
	common
	requests, refused, overloaded prometheus.Counter
}

type poolMetrics struct {
	common
	dials                     *prometheus.CounterVec
	silent, notSent, noAnswer prometheus.Counter
}

// A maker registers the metrics of one end.
type maker struct{ promauto.Factory }

func newMaker(r prometheus.Registerer, end string) maker {
	return maker{promauto.With(prometheus.WrapRegistererWithPrefix("ringkv_wire_"+end+"_", r))}
}

func (m maker) counter(name, help string) prometheus.Counter {
	return m.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

func (m maker) common() common {
	return common{m.NewGauge(prometheus.GaugeOpts{Name: "connections",
		Help: "Open wire protocol connections."}),
		m.counter("writes_total", "Socket writes, each of which sends a batch of frames."),
		m.counter("written_bytes_total", "Bytes sent on wire protocol connections.")}
}

func newServerMetrics(r prometheus.Registerer) *serverMetrics {
	m := newMaker(r, "server")
	return &serverMetrics{m.common(),
		m.counter("requests_total", "Requests that this node got from gateways and other nodes, not counting pings."),
		m.counter("refused_total", "Handshakes of gateways and nodes that this node rejected."),
		m.counter("overloaded_total", "Requests rejected by backpressure: too much was in flight.")}
}

func newPoolMetrics(r prometheus.Registerer) *poolMetrics {
	m := newMaker(r, "client")
	return &poolMetrics{
		common: m.common(),
		dials: m.NewCounterVec(prometheus.CounterOpts{
			Name: "dials_total",
			Help: "Connection attempts to nodes, by outcome: ok, unreachable, refused or failed.",
		}, []string{"outcome"}),
		silent:   m.counter("silences_total", "Times that a node was marked as unresponsive."),
		notSent:  m.counter("not_sent_total", "Requests to nodes that failed before being sent."),
		noAnswer: m.counter("no_answer_total", "Requests sent to nodes that got no response."),
	}
}
