package output

import (
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
)

// quiet is global, as standard error is.
var quiet atomic.Bool

// BeQuiet hides progress and the remarks of Inform, until restore is called.
func BeQuiet() (restore func()) {
	quiet.Store(true)
	return func() { quiet.Store(false) }
}

// Inform is Hint for a remark that only says what a command does or has done as it was told to. Quiet mode hides it.
func Inform(format string, args ...any) {
	if !quiet.Load() {
		Hint(format, args...)
	}
}

// Hint prints a warning to standard error, so that it stays out of the output that scripts read. Quiet mode keeps it.
func Hint(format string, args ...any) {
	statusLine.hide()
	fmt.Fprintf(os.Stderr, "ringkv: "+format+"\n", args...)
}

// Insist is Hint for what the user must not miss. If standard error is closed, as in 2>&1 | head, it prints to the
// terminal.
func Insist(format string, args ...any) {
	statusLine.hide()
	line := fmt.Sprintf("ringkv: "+format+"\n", args...)
	if _, err := os.Stderr.WriteString(line); err == nil {
		return
	}
	if terminal, err := os.OpenFile("/dev/tty", os.O_WRONLY, 0); err == nil {
		_, _ = terminal.WriteString(line) // there is no place left to report a failure
		_ = terminal.Close()
	}
}

// Printable returns a name in a form that is safe for a terminal: quoted if it has special
// characters, and a dot if it is empty.
func Printable(name string) string {
	if name == "" {
		return "."
	}
	if quoted := strconv.Quote(name); quoted[1:len(quoted)-1] != name {
		return quoted
	}
	return name
}
