package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"

	"ringkv/deploy/internal/output"
)

// This file asks the user before a command changes many keys.

// An askFunc returns an error unless the answer to a question is yes.
type askFunc func(ctx context.Context, question string) error

// yesFlag defines -yes, and returns the function that asks on the terminal unless that is set.
func yesFlag(flags *flag.FlagSet) askFunc {
	yes := flags.Bool("yes", false, "skip the confirmation; required without a terminal")
	return func(ctx context.Context, question string) error {
		if *yes {
			return nil
		}
		return confirmOnTerminal(ctx, question)
	}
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
