package accesslog

import (
	"context"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/top"
	"ringkv/hashring/base/reqtrace"
)

const (
	// slowAfter is how much of the server's time makes a request slow.
	slowAfter = 500 * time.Millisecond
	// These limit the lines of slow requests, and those of each kind of error. So a client that floods the gateway, and
	// is rejected as overloaded, doesn't hide the failed writes of others.
	linesPerSecond = 3
	lineBurst      = 20
	// summaryEvery is how often the log says how many lines were left out.
	summaryEvery = 5 * time.Second
	maxErrorText = 600 // bytes
)

// lastingRoutes take as long as their data requires, or wait on purpose. Blocking queries and streams mark themselves.
var lastingRoutes = []string{"/export", "/import", "/import/dry-run", "/cut", "/debug/pprof"}

// A SlowLog logs the requests that fail with a server error, or are slow. It is safe for concurrent use.
type SlowLog struct {
	log          Log
	omittedTotal *prometheus.CounterVec

	mu sync.Mutex // guards what follows
	// limiters has one limiter for each outcome of failed requests, and that of slow requests under nil.
	limiters                   map[*httpapi.Outcome]*rate.Limiter
	omittedFailed, omittedSlow int // since the last summary
}

// ObserveSlow makes router log its failed and slow requests as warnings. log.Accessor must not wait, since a short
// response is sent only after its line. The caller has to call Run.
func ObserveSlow(router *httpapi.Router, log Log, metrics prometheus.Registerer) *SlowLog {
	s := &SlowLog{log: log, limiters: map[*httpapi.Outcome]*rate.Limiter{},
		omittedTotal: promauto.With(metrics).NewCounterVec(prometheus.CounterOpts{
			Name: "ringkv_log_omitted_requests_total",
			Help: "Requests that the log left out because of its rate limit, by kind: failed or slow.",
		}, []string{"kind"})}
	s.omittedTotal.WithLabelValues("failed")
	s.omittedTotal.WithLabelValues("slow")
	if log.Handler.Enabled(context.Background(), slog.LevelWarn) {
		alsoObserve(router, s.observe)
	}
	return s
}

func (s *SlowLog) observe(x httpapi.Exchange) {
	hasServerError := max(x.Status, x.Outcome.Status) >= http.StatusInternalServerError
	if !hasServerError && x.Took < slowAfter {
		return
	}
	// A failing health check is a state that the log reports elsewhere, and is polled all the time.
	if slices.Contains(healthRoutes, x.Route) || s.log.leavesOut(x) {
		return
	}
	ctx := x.Request.Context()
	notes := reqtrace.Of(ctx)
	isSlow := notes.ServerTime(x.Took) >= slowAfter && !slices.Contains(lastingRoutes, strings.TrimPrefix(x.Route, "/at/TIME"))
	failure := notes.Failure()
	if failure == nil {
		failure = &reqtrace.Failure{ClientGone: ctx.Err() != nil}
	}
	// The error of a request whose client has hung up is only the result of that.
	hasFailed := hasServerError && !failure.ClientGone
	var message string
	switch {
	case hasFailed && s.admit(x.Outcome):
		message = "request failed"
	case !hasFailed && isSlow && s.admit(nil):
		message = "slow request"
	default:
		return
	}
	fields := s.log.fields(x)
	if hasFailed && failure.Text != "" {
		fields = append(fields, slog.String("error", withoutSecrets(failure.Text, httpapi.TokenOf(x.Request))))
	}
	if waits := notes.Waits(); waits != "" {
		fields = append(fields, slog.String("waited_for", top.Printable(waits)))
	}
	if failure.ClientGone {
		fields = append(fields, slog.Bool("client_gone", true))
	}
	s.log.write(ctx, slog.LevelWarn, message, fields)
}

// admit reports whether a request gets a line, and counts it if not. failure is nil for a request that is only slow.
func (s *SlowLog) admit(failure *httpapi.Outcome) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.limiters[failure] == nil {
		s.limiters[failure] = rate.NewLimiter(linesPerSecond, lineBurst)
	}
	switch {
	case s.limiters[failure].Allow():
		return true
	case failure != nil:
		s.omittedFailed++
		s.omittedTotal.WithLabelValues("failed").Inc()
	default:
		s.omittedSlow++
		s.omittedTotal.WithLabelValues("slow").Inc()
	}
	return false
}

// Run logs how many requests the rate limit has left out, until ctx is done.
func (s *SlowLog) Run(ctx context.Context) error {
	ticker := time.NewTicker(summaryEvery)
	defer ticker.Stop()
	for ctx.Err() == nil {
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
		s.mu.Lock()
		failed, slow := s.omittedFailed, s.omittedSlow
		s.omittedFailed, s.omittedSlow = 0, 0
		s.mu.Unlock()
		if failed+slow > 0 {
			s.log.write(ctx, slog.LevelWarn, "more requests failed or were slow than the log shows",
				[]slog.Attr{slog.Int("failed", failed), slog.Int("slow", slow)})
		}
	}
	return nil
}

// secrets matches the form of Consul's tokens and session IDs, and a token in a URL.
var secrets = regexp.MustCompile(`[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}|\btoken=[^&\s"]+`)

// withoutSecrets returns an error's text as the log may show it. token is the request's own, which may have any form.
func withoutSecrets(errorText, token string) string {
	const hidden = "<hidden>"
	errorText = secrets.ReplaceAllLiteralString(errorText, hidden)
	token = strings.TrimSpace(token)
	if token != "" {
		errorText = strings.ReplaceAll(errorText, token, hidden)
	}
	return top.Printable(errorText[:min(len(errorText), maxErrorText)])
}
