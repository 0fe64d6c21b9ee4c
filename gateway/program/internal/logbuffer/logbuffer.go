// Package logbuffer makes logging non-blocking. It keeps lines in a bounded buffer, from which one goroutine writes
// them to standard error. If that is blocked, as by a full pipe, lines are dropped and counted. The package doesn't
// format lines: see settings.Flags.Logger.
package logbuffer

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/poll"
)

const (
	// maxPending bounds the bytes that wait, which are about 30,000 lines of the access log. As many again may be in
	// the write that is under way.
	maxPending = 8 << 20
	// maxReused is the largest buffer that is kept after its write, so that a burst doesn't hold memory for ever.
	maxReused = 256 << 10
	// flushTimeout is how long Close waits for the last lines.
	flushTimeout = 2 * time.Second
)

// A Buffer is a writer that never blocks. It is safe for concurrent use.
type Buffer struct {
	out     io.Writer
	notices slog.Handler
	dropped atomic.Int64

	wake, closing, ended chan struct{}

	mu      sync.Mutex // guards pending
	pending []byte
}

// New starts a Buffer, which the caller must close. notices reports dropped lines, and must write straight to out.
func New(out io.Writer, notices slog.Handler) *Buffer {
	b := &Buffer{out: out, notices: notices,
		wake: make(chan struct{}, 1), closing: make(chan struct{}), ended: make(chan struct{})}
	go b.run()
	return b
}

// Write queues one whole line, or drops it. It never fails.
func (b *Buffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	if len(b.pending)+len(line) <= maxPending {
		b.pending = append(b.pending, line...)
	} else {
		b.dropped.Add(1)
	}
	b.mu.Unlock()
	poll.Wake(b.wake)
	return len(line), nil
}

// Dropped returns how many lines didn't fit into the buffer, or couldn't be written.
func (b *Buffer) Dropped() int64 { return b.dropped.Load() }

// Close writes the remaining lines, and ends the goroutine. A blocked write can't be cancelled, so after flushTimeout
// Close leaves the goroutine to the exit of the process.
func (b *Buffer) Close() {
	close(b.closing)
	select {
	case <-b.ended:
	case <-time.After(flushTimeout):
	}
}

func (b *Buffer) run() {
	defer close(b.ended)
	var batch []byte
	var reported int64
	for isLast := false; !isLast; {
		select {
		case <-b.wake:
		case <-b.closing:
			isLast = true
		}
		b.mu.Lock()
		batch, b.pending = b.pending, batch[:0]
		dropped := b.dropped.Load() // read with the batch, so that the notice stands where the lines are missing
		b.mu.Unlock()
		b.write(batch)
		if dropped > reported && b.report(dropped-reported) == nil {
			reported = dropped
		}
		if cap(batch) > maxReused {
			batch = nil
		}
	}
}

func (b *Buffer) write(batch []byte) {
	if len(batch) == 0 {
		return
	}
	if n, err := b.out.Write(batch); err != nil {
		b.dropped.Add(int64(bytes.Count(batch[n:], []byte("\n"))))
	}
}

// report logs a number of dropped lines, whatever the log level is.
func (b *Buffer) report(lines int64) error {
	notice := slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were dropped, because standard error was "+
		"blocked, too slow or failing: check the program or disk that receives it", 0)
	notice.AddAttrs(slog.Int64("dropped", lines))
	return b.notices.Handle(context.Background(), notice)
}
