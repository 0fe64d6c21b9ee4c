package cli

import (
	"io"
	"strings"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
)

// A Call is one invocation of a command.
type Call struct {
	*output.Console
	Version       string // the version of the ringkv command
	Gateway       *client.Client
	Args          []string
	Out           io.Writer
	JSON          bool // print results with PrintJSON
	Quiet         bool // -q is set, and the summary isn't the result
	Patch         bool // -p is set
	ExpectsNo     bool // -exit-if-no is set
	MayAsk        bool // the command asks before it carries out a plan
	TimeIsDefault bool // the user has named no time, and the command has chosen one
}

func (c Call) Printer() output.Printer {
	return output.Printer{Console: c.Console, Out: c.Out, JSON: c.JSON, Quiet: c.Quiet}
}

func (c Call) PrintJSON(result any) error { return c.Printer().PrintJSON(result) }

func (c Call) PrintSummary(format string, args ...any) error {
	return c.Printer().PrintSummary(format, args...)
}

// PrintEach prints results with PrintJSON.
func PrintEach[T any](c Call, results []T) error {
	for _, result := range results {
		if err := c.PrintJSON(result); err != nil {
			return err
		}
	}
	return nil
}

// Arg returns the first positional argument, or "" if there is none.
func (c Call) Arg() string {
	if len(c.Args) == 0 {
		return ""
	}
	return c.Args[0]
}

// WithName returns the call with another argument.
func (c Call) WithName(name string) Call {
	c.Args = []string{name}
	return c
}

// AsFolder returns a name with the slash that a folder ends in.
func AsFolder(name string) string { return strings.TrimSuffix(name, "/") + "/" }
