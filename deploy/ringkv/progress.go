package main

import (
	"io"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// isTerminal reports whether f is a file that is connected to a terminal.
func isTerminal(f any) bool {
	file, ok := f.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// newProgress returns a progress bar on standard error. It is visible only on a terminal, and not
// if the keys are written to one as well. total is -1 if it is unknown. The bar's errors can be
// ignored: they mean that the terminal is gone, or that total is 0.
func newProgress(total int64, keys any, options ...progressbar.Option) *progressbar.ProgressBar {
	return progressbar.NewOptions64(total, append(options,
		progressbar.OptionSetWriter(os.Stderr),
		progressbar.OptionSetVisibility(isTerminal(os.Stderr) && !isTerminal(keys)),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionClearOnFinish())...)
}

// newKeyCounter returns a progress bar for an unknown number of keys that are written to out.
func newKeyCounter(out io.Writer) *progressbar.ProgressBar {
	return newProgress(-1, out, progressbar.OptionShowCount(),
		progressbar.OptionSetItsString("keys"),
		progressbar.OptionShowIts())
}
