package httpapi

import (
	"cmp"
	"net/http"
	"strings"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// metrics are the golden signals of the HTTP edge: how much, how long, how it ended, and how full
// it is.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	inflight prometheus.Gauge
	above    string                // begins the label of each route: see Below
	of       map[[2]string]*series // by route and method; complete before the first request
}

// A series is what counts the requests of one route and method. To look for it among all labels
// would cost more than the rest of counting.
type series struct {
	ok      prometheus.Counter // most requests end like this
	others  *prometheus.CounterVec
	seconds prometheus.Observer
}

func newMetrics(reg *prometheus.Registry) *metrics {
	m := &metrics{
		registry: reg,
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "ringkv_http_requests_total",
			Help: "Completed HTTP requests. The outcome is ok, or a name such as not_found.",
		}, []string{"route", "method", "outcome"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "ringkv_http_request_duration_seconds",
			Help: "HTTP request latency, from the request's headers to the end of the response.",
			Buckets: []float64{.00025, .0005, .001, .0025, .005, .01, .025,
				.05, .1, .25, .5, 1, 2.5, 5},
		}, []string{"route", "method"}),
		inflight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "ringkv_http_inflight_requests", Help: "HTTP requests in flight.",
		}),
		of: map[[2]string]*series{},
	}
	reg.MustRegister(m.requests, m.seconds, m.inflight)
	m.show("none", "any")
	return m
}

// show has the metrics of a route begin at zero, and not with the first request.
func (m *metrics) show(route, method string) {
	of := prometheus.Labels{"route": m.above + route, "method": method}
	requests := m.requests.MustCurryWith(of)
	m.of[[2]string{route, method}] = &series{ok: requests.WithLabelValues(OK.Error()),
		others: requests, seconds: m.seconds.With(of)}
}

// below returns the same metrics, for routes below a path.
func (m *metrics) below(path string) *metrics {
	in, none := *m, [2]string{"none", "any"}
	in.above, in.of = path, map[[2]string]*series{none: m.of[none]}
	return &in
}

// routeLabel is where a gin.Context has the label of a request that has no route.
const routeLabel = "route"

// count counts a request that has ended.
func (m *metrics) count(c *gin.Context, o *Outcome, took time.Duration) {
	route, method := strings.TrimSuffix(c.FullPath(), behind), c.Request.Method
	if route == "" {
		route, method = cmp.Or(c.GetString(routeLabel), "none"), "any"
	}
	s := m.of[[2]string{route, method}]
	if o == OK {
		s.ok.Inc()
	} else {
		s.others.WithLabelValues(o.Error()).Inc()
	}
	s.seconds.Observe(took.Seconds())
}

// watchInflight shows the bytes that values take, and how many they may.
func (m *metrics) watchInflight(v *Values) {
	m.registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ringkv_http_inflight_bytes", Help: "Size of the values of in-flight requests.",
		}, func() float64 { return float64(v.used.Load()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ringkv_http_inflight_limit_bytes",
			Help: "Limit on ringkv_http_inflight_bytes. Requests beyond it get 503 overloaded.",
		}, func() float64 { return float64(v.MaxInflight) }))
}

// How many may scrape at once: collecting costs more than any other request.
const maxScrapes = 4

// Metrics serves what reg holds, in Prometheus' format.
func Metrics(reg *prometheus.Registry) Handler {
	h := promhttp.HandlerFor(withOldNames(reg),
		promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
	turns := make(chan struct{}, maxScrapes)
	return func(w http.ResponseWriter, r *http.Request) error {
		select {
		case turns <- struct{}{}:
			defer func() { <-turns }()
			h.ServeHTTP(w, r)
			return nil
		default:
			return newProblem(Overloaded, "enough scrapes are under way already")
		}
	}
}
