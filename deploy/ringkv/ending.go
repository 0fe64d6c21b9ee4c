package main

import (
	"context"
	"errors"
	"flag"
	"strconv"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// This file has the rules by which all commands end:
//
//	"no" is an answer, and a failure is none    answerNo, -exit-if-no
//	quiet mode                                  -q, inform, printSummary
//	a closed pipe doesn't stop a change         command.writes, output.Report
//	a signal stops a read at once               runUntilSignal

// A noError says that the cluster has answered, and that the answer is no: a key is missing, or a condition doesn't
// hold. If a token or Consul may be hiding the key, that is no such answer.
type noError struct {
	error
	doubtful bool // the user has probably asked the wrong question, so -exit-if-no doesn't apply
}

func (e noError) Unwrap() error { return e.error }

// answerNo marks an error as a noError, and keeps its text and its exit status.
func answerNo(err error) error { return noError{error: err} }

// noSuchKey is answerNo for an argument that matches no key. A name with a leading slash stays a failure, since the key
// that consul kv would take it for may exist.
func (c call) noSuchKey(err error) error { return noError{err, c.leadingSlashAdvice() != ""} }

// exitIfNo returns err, unless that is a noError. That becomes a remark, and the exit status.
func exitIfNo(status int, err error) error {
	if no, isNo := errors.AsType[noError](err); !isNo || no.doubtful {
		return err
	}
	if _, isSilent := errors.AsType[*settings.Exit](err); !isSilent {
		inform("%v", err)
	}
	return &settings.Exit{Status: status}
}

// A runFunc runs a command whose flags are parsed.
type runFunc = func(context.Context, call) error

// withEnding defines -q and -exit-if-no, and wraps the function that runs the command.
func (c command) withEnding(flags *flag.FlagSet, run runFunc) runFunc {
	if flags.Lookup("q") == nil {
		help := "quiet: print only the result, errors and warnings"
		if c.writes {
			help = "quiet: print only errors and warnings, and any undo command, which goes to standard output"
		}
		flags.Bool("q", false, help)
	}
	var statusOfNo *int
	if c.noMeans != "" {
		flags.Func("exit-if-no", "exit with this `status`, such as 0 or 10, if "+c.noMeans+
			". Failures, such as an outage or a rejected token, keep their status", func(text string) error {
			status, err := strconv.Atoi(text)
			if err != nil || status < 0 || status > 125 { // shells use the higher ones
				return errors.New("want an exit status from 0 to 125")
			}
			statusOfNo = &status
			return nil
		})
	}
	run = c.withProgress(run)
	return func(ctx context.Context, in call) (err error) {
		in.mayAsk = flags.Lookup("yes") != nil && !isSet(flags, "yes")
		in.expectsNo = statusOfNo != nil
		if in.quiet = isSet(flags, "q"); in.quiet {
			defer output.BeQuiet()()
		}
		if c.writes && !isSet(flags, "dry-run") && !isSet(flags, c.offlineWith) {
			err = c.runToTheEnd(ctx, in, run)
		} else if c.writes || in.gateway == nil { // edit -dry-run and export -data have files to remove
			err = run(ctx, in)
		} else {
			err = runUntilSignal(ctx, in, run)
		}
		if statusOfNo != nil {
			return exitIfNo(*statusOfNo, err)
		}
		return err
	}
}

// withProgress wraps the function that runs a command, so that its phases are shown.
func (c command) withProgress(run runFunc) runFunc {
	return func(ctx context.Context, in call) error {
		ctx, stop := output.WithProgress(ctx)
		defer stop()
		return run(ctx, in)
	}
}

// isSet reports whether a command has a boolean flag, and that is true.
func isSet(flags *flag.FlagSet, name string) bool {
	f := flags.Lookup(name)
	return f != nil && f.Value.String() == "true"
}

// signalGrace is how long a command that only reads may take to end by itself, as by restoring the terminal.
const signalGrace = time.Second

// runUntilSignal runs a command that only reads. After ctx has ended, it abandons one that is stuck where no context
// reaches: in a regular expression, a diff, or a write to a full pipe.
func runUntilSignal(ctx context.Context, in call, run runFunc) error {
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, in) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-ended:
		return err
	case <-time.After(signalGrace):
		return &settings.Exit{Status: 2, Err: context.Cause(ctx)} // for grep, 1 would mean that nothing matches
	}
}

// runToTheEnd runs a command whose job is a change, and whose output is only the report of it.
func (c command) runToTheEnd(ctx context.Context, in call, run runFunc) error {
	ctx, stop := machine.UntilHangup(ctx)
	defer stop()
	in.out = output.Report(in.out)
	err := run(ctx, in)
	exit, chosen := errors.AsType[*settings.Exit](err)
	switch {
	case !output.WasClosed(in.out):
	case err == nil:
		output.Insist("standard output was closed, but %s has finished its job", c.name)
	case chosen && exit.Err == nil && exit.Status != 0: // only the lost output has the reason
		output.Insist("standard output was closed, and %s has not done all of its job", c.name)
	}
	return err
}

func (c call) printSummary(format string, args ...any) error {
	return c.printer().PrintSummary(format, args...)
}
