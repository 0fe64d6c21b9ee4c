package program

import (
	"io"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/internal/logbuffer"
	"ringkv/gateway/settings"
	"ringkv/hashring/machine"
)

// WithLog calls run with a logger that never waits for the standard error of m, and then flushes the last lines.
func WithLog(m machine.Machine, flags settings.Flags, run func(*slog.Logger) error) error {
	direct := flags.Logger(m.Stderr())
	if !m.IsOS() { // a simulated machine's log can't block, and its readers expect each line at once
		return run(direct)
	}
	buffer := logbuffer.New(m.Stderr(), direct.Handler())
	defer buffer.Close()
	return run(slog.New(bufferedHandler{flags.Logger(buffer).Handler(), buffer}))
}

// A bufferedHandler lets New find the buffer behind its logger.
type bufferedHandler struct {
	slog.Handler
	buffer *logbuffer.Buffer
}

var _ slog.Handler = bufferedHandler{}

func droppedLinesMetric(log *slog.Logger) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "ringkv_log_dropped_lines_total",
		Help: "Log lines that were dropped, because standard error was blocked, too slow or failing."},
		func() float64 {
			if h, ok := log.Handler().(bufferedHandler); ok {
				return float64(h.buffer.Dropped())
			}
			return 0
		})
}

// ExitWriter returns the writer for the error with which a node or gateway exits. It waits only briefly for out, so
// that a blocked standard error can't keep a failed process from being restarted.
func ExitWriter(out io.Writer) io.Writer { return exitWriter{out} }

type exitWriter struct{ out io.Writer }

func (w exitWriter) Write(line []byte) (int, error) {
	buffer := logbuffer.New(w.out, slog.DiscardHandler)
	defer buffer.Close()
	return buffer.Write(line)
}
