package cli

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/base/machine"
)

// This file has the rules by which all commands end:
//
//	"no" is an answer, and a failure is none    AnswerNo, -exit-if-no
//	quiet mode                                  -q, Inform, PrintSummary
//	a closed pipe doesn't stop a change         Command.Writes, output.Report
//	a signal stops a read at once               runUntilSignal

// A NoError says that the cluster has answered, and that the answer is no: a key is missing, or a condition doesn't
// hold. If a token or Consul may be hiding the key, that is no such answer.
type NoError struct {
	error
	Doubtful bool // the user has probably asked the wrong question, so -exit-if-no doesn't apply
}

func (e NoError) Unwrap() error { return e.error }

// AnswerNo marks an error as a NoError, and keeps its text and its exit status.
func AnswerNo(err error) error { return NoError{error: err} }

// DoubtfulNo is AnswerNo for an answer that may be incomplete, so that -exit-if-no doesn't apply.
func DoubtfulNo(err error) error { return NoError{err, true} }

// NoSuchKey is AnswerNo for an argument that matches no key. A name with a leading slash stays a failure, since the key
// that consul kv would take it for may exist.
func (c Call) NoSuchKey(err error) error { return NoError{err, c.LeadingSlashAdvice() != ""} }

// ExitIfNo returns err, unless that is a NoError. That becomes a remark, and the exit status.
func (c Call) ExitIfNo(status int, err error) error {
	if no, isNo := errors.AsType[NoError](err); !isNo || no.Doubtful {
		return err
	}
	if _, isSilent := errors.AsType[*settings.Exit](err); !isSilent {
		c.Inform("%v", err)
	}
	return &settings.Exit{Status: status}
}

// withEnding defines -q and -exit-if-no, and wraps the function that runs the command.
func (c Command) withEnding(flags *Flags, run RunFunc) RunFunc {
	help := "quiet: print only the result, errors and warnings"
	if c.Writes {
		help = "quiet: print only errors and warnings, and any undo command, which goes to standard output"
	}
	flags.BoolVar(&flags.quiet, "q", false, cmp.Or(c.Quiet, help))
	if c.NoMeans != "" {
		flags.Func("exit-if-no", "exit with this `status`, such as 0 or 10, if "+c.NoMeans+
			". Failures, such as an outage or a rejected token, keep their status", func(text string) error {
			status, err := strconv.Atoi(text)
			if err != nil || status < 0 || status > 125 { // shells use the higher ones
				return errors.New("want an exit status from 0 to 125")
			}
			flags.statusOfNo = &status
			return nil
		})
	}
	withProgress := func(ctx context.Context, in Call) error {
		ctx, stop := in.WithProgress(ctx, in.Out)
		defer stop()
		return run(ctx, in)
	}
	return func(ctx context.Context, in Call) (err error) {
		isDryRun := flags.dryRun != nil && *flags.dryRun
		switch {
		case c.Writes && !isDryRun && !flags.isOffline():
			err = c.runToTheEnd(ctx, in, withProgress)
		case c.Writes || flags.isOffline(): // edit -dry-run and export -data have files to remove
			err = withProgress(ctx, in)
		default:
			err = runUntilSignal(ctx, in, withProgress)
		}
		if flags.statusOfNo != nil {
			return in.ExitIfNo(*flags.statusOfNo, err)
		}
		return err
	}
}

// signalGrace is how long a command that only reads may take to end by itself, as by restoring the terminal.
const signalGrace = time.Second

// runUntilSignal runs a command that only reads. After ctx has ended, it abandons one that is stuck where no context
// reaches: in a regular expression, a diff, or a write to a full pipe.
func runUntilSignal(ctx context.Context, in Call, run RunFunc) error {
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
func (c Command) runToTheEnd(ctx context.Context, in Call, run RunFunc) error {
	ctx, stop := machine.UntilHangup(ctx)
	defer stop()
	in.Out = output.Report(in.Out)
	err := run(ctx, in)
	exit, chosen := errors.AsType[*settings.Exit](err)
	switch {
	case !output.WasClosed(in.Out):
	case err == nil:
		in.Insist("standard output was closed, but %s has finished its job", c.Name)
	case chosen && exit.Err == nil && exit.Status != 0: // only the lost output has the reason
		in.Insist("standard output was closed, and %s has not done all of its job", c.Name)
	}
	return err
}
