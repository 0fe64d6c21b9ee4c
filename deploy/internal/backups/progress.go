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

// A trackedFile shows the position of its last read, and fails once ctx is done.
type trackedFile struct {
	ctx  context.Context
	file io.ReaderAt
	bar  *progressbar.ProgressBar
}

func (f trackedFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := context.Cause(f.ctx); err != nil {
		return 0, err
	}
	_ = f.bar.Set64(offset)
	return f.file.ReadAt(b, offset)
}

// A trackedReader shows how much has been read, and fails once ctx is done. It keeps its first error,
// which the decoders above it would report as damage.
type trackedReader struct {
	ctx context.Context
	in  io.Reader
	bar *progressbar.ProgressBar
	err error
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
	_ = r.bar.Add(n)
	return n, err
}
