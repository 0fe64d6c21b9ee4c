package backups

import (
	"context"
	"io"

	"ringkv/deploy/ringkv/internal/output"
)

// beginCheck starts the phase that reads a backup of a size.
func beginCheck(ctx context.Context, size int64) *output.Progress {
	return output.Begin(ctx, output.Phase{Name: "checking the backup", Size: size})
}

// A trackedReader shows how much has been read, and fails once ctx is done. It keeps its first error,
// which the decoders above it would report as damage.
type trackedReader struct {
	ctx      context.Context
	in       io.Reader
	progress *output.Progress
	err      error
	read     int64
}

func (r *trackedReader) Read(b []byte) (int, error) {
	if r.err == nil {
		r.err = context.Cause(r.ctx)
	}
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.in.Read(b)
	if err != io.EOF {
		r.err = err
	}
	r.read += int64(n)
	r.progress.SetOffset(r.read)
	return n, err
}
