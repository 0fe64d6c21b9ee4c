//go:build unix

package output

import (
	"bytes"
	"context"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"ringkv/hashring/base/poll"
)

// UntilQuitKey returns a context that ends when the user presses q or Ctrl-C. Until the caller calls stop, the
// terminal may be in raw mode, where lines must end with "\r\n".
func UntilQuitKey(ctx context.Context, keyboard *os.File) (_ context.Context, stop func()) {
	fd := int(keyboard.Fd())
	if inBackground(fd) {
		return ctx, func() {}
	}
	before, err := term.MakeRaw(fd)
	if err != nil { // it is no terminal
		return ctx, func() {}
	}
	restore := func() { _ = term.Restore(fd, before) } // fails only if the terminal is gone
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		const quitKeys, suspendKey = "qQ\x03\x1c", "\x1a"
		for keys := make([]byte, 64); ctx.Err() == nil; {
			if ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, pollMillis); ready <= 0 {
				continue
			}
			if n, err := keyboard.Read(keys); err != nil || bytes.ContainsAny(keys[:n], quitKeys) {
				cancel()
			} else if bytes.ContainsAny(keys[:n], suspendKey) {
				if restore(); !suspend(ctx, fd) {
					return
				}
				_, _ = term.MakeRaw(fd) // if the terminal is gone, the next read fails
			}
		}
		restore()
	})
	return ctx, func() { cancel(); reading.Wait() }
}

const pollMillis = 100

// inBackground reports whether the kernel would stop this job for touching the keyboard, as under timeout(1).
func inBackground(fd int) bool {
	own, _ := unix.Getpgid(0) // never fails for the calling process
	foreground, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP)
	return err == nil && foreground != own
}

// suspend does what Ctrl-Z does outside of raw mode. It reports whether the job has returned to the foreground before
// ctx has ended.
func suspend(ctx context.Context, fd int) bool {
	_ = unix.Kill(0, unix.SIGTSTP) // a process may always signal itself
	for ctx.Err() == nil {
		// The pause comes first, since the signal may stop this thread a moment later.
		if poll.Pause(ctx, pollMillis*time.Millisecond); !inBackground(fd) {
			return true
		}
	}
	return false
}
