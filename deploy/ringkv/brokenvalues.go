package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/syntax"
)

// This file has what the commands do about a value that syntax.Check finds broken. They name it in any case, and then:
//
//	with -check                 fail, also in a dry run
//	on a terminal               ask, unless -yes is set
//	in a script                 store it
//
// edit has its own question, since it can open the editor again.

// A syntaxGuard decides whether broken values are stored.
type syntaxGuard struct {
	strict bool // -check is set
}

func (g *syntaxGuard) defineFlag(flags *flag.FlagSet) {
	flags.BoolVar(&g.strict, "check", false, "change nothing, and exit with status 1, if a new value is broken JSON or "+
		"YAML, has a merge conflict, empties YAML, or has another encoding than the old value's plain UTF-8. The key's "+
		"extension tells the format, or else the old or the new value. Without -check, such a value gets a warning, and on "+
		"a terminal a question")
}

// admit returns an error unless so many broken values, which the caller has named, may be stored. ask is nil if there
// is no need for a question.
func (g syntaxGuard) admit(ctx context.Context, broken int, ask askFunc) error {
	switch {
	case broken == 0:
		return nil
	case g.strict:
		return fmt.Errorf("-check has found %s. Correct that, or leave out -check", count(broken, "broken value"))
	case ask == nil || !output.IsTerminal(os.Stdin) || !output.IsTerminal(os.Stderr):
		return nil
	}
	return ask(ctx, "Store "+count(broken, "broken value")+" anyway? [y/N] ")
}

// checkSyntax is syntax.Check for the value that a proposal writes, if any.
func (p proposal) checkSyntax() error {
	switch {
	case p.target == nil && p.Delete:
		return nil
	case p.target == nil:
		return syntax.Check(p.Key, p.now.Value, p.Value)
	}
	return syntax.Check(p.target.Key, p.target.Value, p.now.Value)
}

// readOldValue returns as much of a key's value as syntax.Check needs. It makes one attempt unless -check is set, so
// that an outage doesn't keep the write waiting twice.
func (g syntaxGuard) readOldValue(ctx context.Context, gateway *client.Client, key string) (
	old []byte, exists bool, err error,
) {
	read := func() (progressed bool, _ error) {
		resp, err := gateway.OpenValue(ctx, key)
		if err != nil {
			return false, err
		}
		defer resp.Body.Close()
		old, err = readBody(io.LimitReader(resp.Body, syntax.MaxBytes+1))
		return false, err
	}
	if g.strict {
		err = gateway.Retry(ctx, read)
	} else {
		_, err = read()
	}
	if errors.Is(err, client.ErrNoKey) {
		return nil, false, nil
	} else if err != nil {
		return nil, false, fmt.Errorf("the syntax of %s can't be checked against its old value: %w", printable(key), err)
	}
	return old, true, nil
}
