package backups

import (
	"context"
	"io"

	"github.com/schollz/progressbar/v3"

	"ringkv/deploy/internal/output"
)

// newBar returns the progress bar of a step that reads size bytes. Its errors can be ignored.
func newBar(step string, size int64) *progressbar.ProgressBar {
	return output.NewProgress(size, nil, progressbar.OptionShowBytes(true),
		progressbar.OptionSetDescription(step))
}

// A trackedReader shows how much has been read, and fails once ctx is done. It keeps its first error,
// which the decoders above it would report as damage.
type trackedReader struct {
	ctx  context.Context
	in   io.Reader
	bar  *progressbar.ProgressBar
	err  error
	read int64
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
	_ = r.bar.Add(n)
	return n, err
}
