//go:build !unix

package output

import (
	"context"
	"os"
)

// UntilQuitKey returns ctx: on this system, only Ctrl-C quits.
func UntilQuitKey(ctx context.Context, _ *os.File) (_ context.Context, stop func()) {
	return ctx, func() {}
}
