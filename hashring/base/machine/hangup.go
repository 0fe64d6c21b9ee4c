package machine

import (
	"context"
	"os/signal"
	"syscall"
)

// UntilHangup returns a context that ends when the terminal goes away, which would otherwise kill the program before it
// has logged how far it got. Under nohup, the context doesn't end. The caller must call stop.
func UntilHangup(ctx context.Context) (_ context.Context, stop func()) {
	if signal.Ignored(syscall.SIGHUP) {
		return ctx, func() {}
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}
