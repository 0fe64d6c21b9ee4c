package output

import (
	"fmt"
	"io"
	"os"
	"strconv"

	"ringkv/hashring/base/humantext"
)

// A Console is the user's side of one run of a command: its standard input, and the standard error that gets its remarks
// and its progress. It is safe for concurrent use.
type Console struct {
	In    *os.File
	Err   io.Writer
	Quiet bool // hides progress and the remarks of Inform

	statusLine terminalLine
}

// IsInteractive reports whether the user can see a question, and answer it.
func (c *Console) IsInteractive() bool { return IsTerminal(c.In) && IsTerminal(c.Err) }

// Inform is Hint for a remark that only says what a command does or has done as it was told to. Quiet mode hides it.
func (c *Console) Inform(format string, args ...any) {
	if !c.Quiet {
		c.Hint(format, args...)
	}
}

// Hint prints a warning to standard error, so that it stays out of the output that scripts read. Quiet mode keeps it.
func (c *Console) Hint(format string, args ...any) {
	c.statusLine.hide()
	_, _ = fmt.Fprintf(c.Err, "ringkv: "+format+"\n", args...) // a lost remark must not end the command
}

// HintKeys prints a warning, and below it some of the keys that it is about. It prints nothing if their total is 0.
func (c *Console) HintKeys(some []string, total int, format string, args ...any) {
	if total == 0 {
		return
	}
	c.Hint(format, args...)
	for _, key := range some {
		c.Hint("  %s", Printable(key))
	}
	if more := total - len(some); more > 0 {
		c.Hint("  %s", humantext.AndMore("…", more))
	}
}

// Insist is Hint for what the user must not miss. If standard error is closed, as in 2>&1 | head, it prints to the
// terminal.
func (c *Console) Insist(format string, args ...any) {
	c.statusLine.hide()
	line := fmt.Sprintf("ringkv: "+format+"\n", args...)
	if _, err := io.WriteString(c.Err, line); err == nil {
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
