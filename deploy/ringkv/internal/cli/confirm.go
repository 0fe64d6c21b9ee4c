package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
)

// This file asks the user before a command changes many keys. The question lists every consequence, and a yes does no
// more than what was listed. A question may stay open for hours, so a command either makes each write conditional on what
// it has shown, as package plan does, or uses AskAndRecheck. A test of package main has a row for each command.
//
// -yes only skips the question. If a plan names a harm beyond the command's purpose that can't be undone, such as a second
// holder of a lock, the command stops unless a flag accepts that harm, whether or not it asks.

// An AskFunc returns an error unless the answer to a question is yes.
type AskFunc func(ctx context.Context, question string) error

// YesFlag defines -yes, and returns the function that asks on the terminal unless that is set.
func (f *Flags) YesFlag() AskFunc {
	f.yes = f.Bool("yes", false, "skip the confirmation, and no other check; required without a terminal")
	return func(ctx context.Context, question string) error {
		switch {
		case *f.yes:
			return nil
		case f.program.Confirm != nil:
			return f.program.Confirm(ctx, question)
		}
		return ConfirmOnTerminal(ctx, f.program.Console, question)
	}
}

// CanAsk reports whether somebody can answer the question of YesFlag.
func (f *Flags) CanAsk() bool {
	return f.program.Confirm != nil || output.IsTerminal(f.program.Console.In)
}

// AskAndRecheck is ask for a change that a gateway can't make conditional on its plan. After a yes, it calls recheck,
// which returns an error if the change would now do more than the user was told. With -yes, no time has passed.
func (c Call) AskAndRecheck(ctx context.Context, ask AskFunc, question string, recheck func() error) error {
	if err := ask(ctx, question); err != nil || !c.MayAsk {
		return err
	}
	return recheck()
}

// ConfirmOnTerminal asks the user, even if -yes is set.
func ConfirmOnTerminal(ctx context.Context, console *output.Console, question string) error {
	if !output.IsTerminal(console.In) {
		return errors.New("there is no terminal to ask for confirmation. Add -yes if you are sure")
	}
	if IsYes(ReadAnswer(ctx, console, question)) {
		return nil
	}
	return cmp.Or(context.Cause(ctx), errors.New("the answer was no"))
}

// IsYes reports whether a result of ReadAnswer means yes.
func IsYes(answer string) bool { return answer == "y" || answer == "yes" }

// ReadAnswer asks on the terminal, and returns the answer in lower case. That is empty if ctx ends first.
func ReadAnswer(ctx context.Context, console *output.Console, question string) string {
	_, _ = fmt.Fprint(console.Err, question) // an unseen question gets no yes
	answer := make(chan string, 1)
	go func() { // A read from a terminal can't be cancelled, so this may last until the program exits.
		line, _ := bufio.NewReader(console.In).ReadString('\n')
		answer <- line
	}()
	line := ""
	select {
	case line = <-answer:
	case <-ctx.Done():
	}
	if !strings.HasSuffix(line, "\n") {
		_, _ = fmt.Fprintln(console.Err) // it only ends the line
	}
	return strings.ToLower(strings.TrimSpace(line))
}
