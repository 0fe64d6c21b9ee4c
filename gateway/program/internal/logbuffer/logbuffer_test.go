package logbuffer

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// An output blocks until it is opened, and fails while it has an error.
type output struct {
	open chan struct{}
	err  error
	text bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	<-o.open
	if o.err != nil {
		return 0, o.err
	}
	return o.text.Write(p)
}

func start() (*Buffer, *output) {
	out := &output{open: make(chan struct{})}
	return New(out, slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelError})), out
}

func TestABlockedOutputDropsAndCountsLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, out := start()
		_, _ = io.WriteString(b, "first\n")
		synctest.Wait()
		line := strings.Repeat("x", 1023) + "\n"
		fitting := maxPending / len(line)
		for range fitting + 7 {
			_, _ = io.WriteString(b, line)
		}
		if b.Dropped() != 7 {
			t.Errorf("%d lines were dropped, want 7", b.Dropped())
		}
		close(out.open)
		synctest.Wait()
		_, _ = io.WriteString(b, "last\n")
		b.Close()
		rest, whole := strings.CutPrefix(out.text.String(), "first\n"+strings.Repeat(line, fitting))
		if !whole || !strings.HasSuffix(rest, " dropped=7\nlast\n") || strings.Count(rest, "\n") != 2 {
			t.Errorf("the log ends with %.300q, want a notice and the last line after all that fit", rest)
		}
	})
}

func TestLinesOfAFailedWriteAreReportedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, out := start()
		out.err = syscall.ENOSPC
		close(out.open)
		for i := range 3 {
			_, _ = fmt.Fprintln(b, i)
			synctest.Wait()
		}
		out.err = nil
		b.Close()
		if b.Dropped() != 3 || !strings.HasSuffix(out.text.String(), " dropped=3\n") {
			t.Errorf("%d lines were dropped, and the log is %q, want 3 in both", b.Dropped(), &out.text)
		}
	})
}

func TestCloseWaitsForASlowOutputButNotForABlockedOne(t *testing.T) {
	for delay, want := range map[time.Duration]string{flushTimeout / 2: "last\n", time.Hour: ""} {
		synctest.Test(t, func(t *testing.T) {
			b, out := start()
			opening := time.AfterFunc(delay, func() { close(out.open) })
			_, _ = io.WriteString(b, "last\n")
			began := time.Now()
			b.Close()
			if took := time.Since(began); took != min(delay, flushTimeout) || out.text.String() != want {
				t.Errorf("with a delay of %v, Close took %v and wrote %q", delay, took, &out.text)
			}
			// Unlike the timer, this orders the blocked write after the read above.
			if opening.Stop() {
				close(out.open)
			}
			<-b.ended
		})
	}
}
