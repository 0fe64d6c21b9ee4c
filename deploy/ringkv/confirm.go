package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
)

// This file asks the user before a command changes many keys. The question lists every consequence, and a yes does no
// more than what was listed. A question may stay open for hours, so a command either makes each write conditional on what
// it has shown, as package plan does, or uses askAndRecheck. questions_test.go has a row for each command.
//
// -yes only skips the question. If a plan names a harm beyond the command's purpose that can't be undone, such as a second
// holder of a lock, the command stops unless a flag accepts that harm, whether or not it asks.

// An askFunc returns an error unless the answer to a question is yes.
type askFunc func(ctx context.Context, question string) error

// yesFlag defines -yes, and returns the function that asks on the terminal unless that is set.
func yesFlag(flags *flag.FlagSet) askFunc {
	yes := flags.Bool("yes", false, "skip the confirmation, and no other check; required without a terminal")
	return func(ctx context.Context, question string) error {
		if *yes {
			return nil
		}
		return askUser(ctx, question)
	}
}

// askUser is a variable so that tests can change keys while a question is open.
var askUser askFunc = confirmOnTerminal

// stdinIsTerminal is a variable so that tests can have a terminal.
var stdinIsTerminal = func() bool { return output.IsTerminal(os.Stdin) }

// askAndRecheck is ask for a change that a gateway can't make conditional on its plan. After a yes, it calls recheck,
// which returns an error if the change would now do more than the user was told. With -yes, no time has passed.
func (c call) askAndRecheck(ctx context.Context, ask askFunc, question string, recheck func() error) error {
	if err := ask(ctx, question); err != nil || !c.mayAsk {
		return err
	}
	return recheck()
}

// A consequence is one kind of harm that a plan lists.
type consequence struct {
	what  string   // continues "the plan now"
	names []string // some of the keys that it affects
	count int      // the number of affected keys, including those not in names
}

// checkListed returns an error if the present plan has a consequence that the shown one lacked. Both have the same kinds,
// in the same order.
func checkListed(shown, present []consequence) error {
	for i, now := range present {
		was := shown[i]
		isNew := func(name string) bool { return len(was.names) == was.count && !slices.Contains(was.names, name) }
		if j := slices.IndexFunc(now.names, isNew); j >= 0 {
			return planChanged(now.what + ": " + printable(now.names[j]))
		}
		if now.count > was.count {
			return planChanged(now.what)
		}
	}
	return nil
}

func planChanged(what string) error {
	return fmt.Errorf("the plan has changed while the question was open, and now %s. Run the command again to see it. "+
		"If clients keep changing the plan, review it with -dry-run, and then add -yes", what)
}

func confirmOnTerminal(ctx context.Context, question string) error {
	if !output.IsTerminal(os.Stdin) {
		return errors.New("there is no terminal to ask for confirmation. Add -yes if you are sure")
	}
	if isYes(readAnswer(ctx, question)) {
		return nil
	}
	return cmp.Or(context.Cause(ctx), errors.New("the answer was no"))
}

func isYes(answer string) bool { return answer == "y" || answer == "yes" }

// readAnswer asks on the terminal, and returns the answer in lower case. That is empty if ctx ends first.
func readAnswer(ctx context.Context, question string) string {
	fmt.Fprint(os.Stderr, question)
	answer := make(chan string, 1)
	go func() { // A read from a terminal can't be cancelled, so this may last until the program exits.
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		answer <- line
	}()
	line := ""
	select {
	case line = <-answer:
	case <-ctx.Done():
	}
	if !strings.HasSuffix(line, "\n") {
		fmt.Fprintln(os.Stderr)
	}
	return strings.ToLower(strings.TrimSpace(line))
}
