package output

import (
	"io"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// IsTerminal reports whether f is a file that is connected to a terminal.
func IsTerminal(f any) bool {
	file, ok := f.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// NewProgress returns a progress bar on standard error. It is visible only on a terminal, and not
// if the keys are written to one as well. total is -1 if it is unknown. The bar's errors can be
// ignored: they mean that the terminal is gone, or that total is 0.
func NewProgress(total int64, keys any, options ...progressbar.Option) *progressbar.ProgressBar {
	return progressbar.NewOptions64(total, append(options,
		progressbar.OptionSetWriter(os.Stderr),
		progressbar.OptionSetVisibility(IsTerminal(os.Stderr) && !IsTerminal(keys) && !quiet.Load()),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionClearOnFinish())...)
}

// NewKeyCounter returns a progress bar for an unknown number of keys that are written to out.
func NewKeyCounter(out io.Writer, options ...progressbar.Option) *progressbar.ProgressBar {
	return NewProgress(-1, out, append(options, progressbar.OptionShowCount(),
		progressbar.OptionSetItsString("keys"),
		progressbar.OptionShowIts())...)
}
