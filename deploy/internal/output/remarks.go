package output

import (
	"fmt"
	"os"
	"strconv"
)

// Hint prints a remark to standard error, so that it stays out of the output that scripts read.
func Hint(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "ringkv: "+format+"\n", args...)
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
