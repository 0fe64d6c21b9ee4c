package settings

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

// An Exit is an error that makes Main exit with a specific status, for scripts. If Err is nil,
// nothing is printed.
type Exit struct {
	Status int
	Err    error
}

func (e *Exit) Error() string { return fmt.Sprint("exit status ", e.Status) }

func (e *Exit) Unwrap() error { return e.Err }

// Main runs a program until it ends or SIGINT or SIGTERM stops it. A second Ctrl-C kills a program
// that hangs, unless it handles that itself. start parses args, writes any help to out, and
// returns the function to run.
//
// Main prints an error as one line on errs, and returns the exit status: that of an Exit, 2 if the
// flags are invalid or don't fit the machine, and 1 for any other error.
//
// Main handles -version itself, and prints Version(version). As a flag, it would also be read from
// RINGKV_VERSION, which users may have set for their own purposes.
func Main(name, version string, args []string, out, errs io.Writer,
	start func(args []string, out io.Writer) (run func(context.Context) error, err error)) int {
	if len(args) > 0 && (args[0] == "-version" || args[0] == "--version") {
		start = func([]string, io.Writer) (func(context.Context) error, error) {
			_, err := fmt.Fprintln(out, name, Version(version))
			return nil, cmp.Or(err, flag.ErrHelp)
		}
	}
	run, err := start(args, out)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		printError(errs, name, err)
		return 2
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ctx, stopInterrupts := signal.NotifyContext(ctx, os.Interrupt)
	defer stopInterrupts()
	defer context.AfterFunc(ctx, stopInterrupts)()
	err = run(ctx)
	status := 0
	if exit, chosen := errors.AsType[*Exit](err); chosen {
		status, err = exit.Status, exit.Err
	} else if _, isUsage := errors.AsType[*UsageError](err); isUsage {
		status = 2
	} else if err != nil {
		status = 1
	}
	if err != nil {
		printError(errs, name, err)
	}
	return status
}

func printError(errs io.Writer, name string, err error) {
	// If stderr can't be written to, the exit status still reports the failure.
	_, _ = fmt.Fprintf(errs, "%s: %s\n", name, strings.ReplaceAll(err.Error(), "\n", "; "))
}
