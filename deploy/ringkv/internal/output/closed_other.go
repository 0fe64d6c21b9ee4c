//go:build !unix

package output

import (
	"context"
	"io"
)

// UntilClosed returns ctx: on this system, only a write finds out that a pipe is closed.
func UntilClosed(ctx context.Context, _ io.Writer) (_ context.Context, stop func()) {
	return ctx, func() {}
}

func surviveClosedPipes(io.Writer) {}
