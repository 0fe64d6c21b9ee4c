package output

import (
	"errors"
	"io"
	"sync/atomic"
	"syscall"
)

// Report returns out for a command that must go on if the reader of its pipe, such as head, goes away. The rest of the
// output is then discarded. A terminal is returned as it is.
func Report(out io.Writer) io.Writer {
	if surviveClosedPipes(out); IsTerminal(out) {
		return out
	}
	return &report{out: out}
}

type report struct {
	out    io.Writer
	closed atomic.Bool
}

func (r *report) Write(p []byte) (int, error) {
	if !r.closed.Load() {
		if n, err := r.out.Write(p); !errors.Is(err, syscall.EPIPE) {
			return n, err
		}
		r.closed.Store(true)
	}
	return len(p), nil
}

// WasClosed reports whether out is a Report that has discarded output.
func WasClosed(out io.Writer) bool {
	r, ok := out.(*report)
	return ok && r.closed.Load()
}
