//go:build unix

package output

import (
	"bytes"
	"context"
	"os"
	"sync"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// UntilQuitKey returns a context that ends when the user presses q or Ctrl-C. Until the caller calls stop, the
// terminal may be in raw mode, where lines must end with "\r\n".
func UntilQuitKey(ctx context.Context, keyboard *os.File) (_ context.Context, stop func()) {
	fd := int(keyboard.Fd())
	own, _ := unix.Getpgid(0) // never fails for the calling process
	if foreground, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err == nil && foreground != own {
		return ctx, func() {} // the kernel stops a background job that touches the keyboard, as under timeout(1)
	}
	before, err := term.MakeRaw(fd)
	if err != nil { // it is no terminal
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		const quitKeys, pollMillis = "qQ\x03\x1c", 100
		for keys := make([]byte, 64); ctx.Err() == nil; {
			if ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, pollMillis); ready <= 0 {
				continue
			}
			if n, err := keyboard.Read(keys); err != nil || bytes.ContainsAny(keys[:n], quitKeys) {
				cancel()
			}
		}
	})
	return ctx, func() {
		cancel()
		reading.Wait()
		_ = term.Restore(fd, before) // fails only if the terminal is gone
	}
}
