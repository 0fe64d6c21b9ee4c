//go:build unix

package output

import (
	"context"
	"io"
	"os"
	"os/signal"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"ringkv/hashring/base/poll"
)

// UntilClosed returns a context that ends when out is a pipe whose reader has gone, so that a command
// with nothing to print doesn't hold up its pipeline. It also has a write to such a pipe fail with
// EPIPE instead of killing the program. The caller must call stop.
func UntilClosed(ctx context.Context, out io.Writer) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	if file, ok := out.(*os.File); ok {
		surviveClosedPipes(out)
		fds := []unix.PollFd{{Fd: int32(file.Fd()), Events: unix.POLLOUT}}
		polling.Go(func() {
			for ; ctx.Err() == nil; poll.Pause(ctx, 250*time.Millisecond) {
				if _, err := unix.Poll(fds, 0); err == nil && fds[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0 {
					cancel()
				}
			}
		})
	}
	return ctx, func() { cancel(); polling.Wait() }
}

// brokenPipes is never read. If the signal were ignored instead, an editor would inherit that.
var brokenPipes = make(chan os.Signal, 1)

// surviveClosedPipes has writes to standard output and standard error fail with EPIPE instead of killing the program.
func surviveClosedPipes(out io.Writer) {
	if _, isFile := out.(*os.File); isFile {
		signal.Notify(brokenPipes, unix.SIGPIPE)
	}
}
