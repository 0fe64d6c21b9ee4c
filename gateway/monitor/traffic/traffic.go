// Package traffic keeps ten minutes of request rate, error rate and latency (p50 and p99) for the
// charts on the gateway's page. It samples the program's own Prometheus metrics every five seconds,
// so it adds nothing to the request path. Start reading at History.Run.
package traffic

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/httpapi"
)

const (
	step  = 5 * time.Second
	steps = 120 // ten minutes
)

// A History is a time series of the last ten minutes. Run fills it.
type History struct {
	metrics prometheus.Gatherer

	mu     sync.Mutex // guards points
	points []Point    // the oldest first
}

// A Point summarizes the key requests of one sampling interval.
type Point struct {
	Requests float64 `json:"requests"` // requests per second
	Failed   float64 `json:"failed"`   // requests per second that failed with a server error
	Median   float64 `json:"median"`   // p50 of the quorum latency, in seconds
	P99      float64 `json:"p99"`      // p99 of the quorum latency, in seconds; 0 without requests
}

// New returns an empty history that samples metrics.
func New(metrics prometheus.Gatherer) *History { return &History{metrics: metrics} }

// Run adds a point at each step, until ctx is done.
func (h *History) Run(ctx context.Context) error {
	ticker := time.NewTicker(step)
	defer ticker.Stop()
	before, at := h.read(), time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		now, took := h.read(), time.Since(at)
		h.add(now.since(&before, took))
		before, at = now, at.Add(took)
	}
}

func (h *History) add(p Point) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.points) == steps {
		h.points = slices.Delete(h.points, 0, 1)
	}
	h.points = append(h.points, p)
}

// Points returns a copy of the time series, oldest first.
func (h *History) Points() []Point {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]Point{}, h.points...)
}

// Show serves the time series as JSON.
func (h *History) Show(w http.ResponseWriter, _ *http.Request) error {
	return httpapi.JSON(w, http.StatusOK, struct {
		Step   float64 `json:"step_seconds"`
		Points []Point `json:"points"`
	}{step.Seconds(), h.Points()})
}
