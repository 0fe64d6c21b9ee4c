package main

import (
	"io"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// isTerminal reports whether a person reads or types what is in f.
func isTerminal(f any) bool {
	file, ok := f.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// newProgress shows on a terminal how far a command is, and nothing elsewhere, nor where the keys
// themselves can be seen. total is -1 if nobody knows. Ignore the errors of a bar: it has some if the
// terminal is gone, or total is 0.
func newProgress(total int64, keys any, options ...progressbar.Option) *progressbar.ProgressBar {
	return progressbar.NewOptions64(total, append(options,
		progressbar.OptionSetWriter(os.Stderr),
		progressbar.OptionSetVisibility(isTerminal(os.Stderr) && !isTerminal(keys)),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionClearOnFinish())...)
}

// newKeyCount counts keys that are written to out. Nobody knows how many there are.
func newKeyCount(out io.Writer) *progressbar.ProgressBar {
	return newProgress(-1, out, progressbar.OptionShowCount(),
		progressbar.OptionSetItsString("keys"),
		progressbar.OptionShowIts())
}
