package input

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
)

// ErrTooLarge is ReadAtMost's error for more bytes than its limit.
var ErrTooLarge = errors.New("the input is too large")

// ReadAtMost returns the unread rest of a file or a pipe. It refuses a regular file by its size, without reading it,
// and anything else at the first byte beyond the limit.
func ReadAtMost(ctx context.Context, file *os.File, limit int64) ([]byte, error) {
	var content bytes.Buffer
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
		start, _ := file.Seek(0, io.SeekCurrent) // a shell may have read a part of standard input
		if info.Size()-start > limit {
			return nil, ErrTooLarge
		}
		content.Grow(int(max(info.Size()-start, 0)) + bytes.MinRead)
	}
	in, stop := Interruptible(ctx, file)
	defer stop()
	if n, err := content.ReadFrom(io.LimitReader(in, limit+1)); err != nil {
		return nil, err
	} else if n > limit {
		return nil, ErrTooLarge
	}
	return content.Bytes(), nil
}
