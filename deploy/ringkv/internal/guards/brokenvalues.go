package guards

import (
	"context"
	"errors"
	"fmt"
	"io"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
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

// A SyntaxGuard decides whether broken values are stored.
type SyntaxGuard struct {
	Strict bool // -check is set
}

func (g *SyntaxGuard) DefineFlag(flags *cli.Flags) {
	flags.BoolVar(&g.Strict, "check", false, "change nothing, and exit with status 1, if a new value is broken JSON or "+
		"YAML, has a merge conflict, empties YAML, or has another encoding than the old value's plain UTF-8. The key's "+
		"extension tells the format, or else the old or the new value. Without -check, such a value gets a warning, and on "+
		"a terminal a question")
}

// Admit returns an error unless so many broken values, which the caller has named, may be stored. ask is nil if there
// is no need for a question.
func (g SyntaxGuard) Admit(ctx context.Context, console *output.Console, broken int, ask cli.AskFunc) error {
	switch {
	case broken == 0:
		return nil
	case g.Strict:
		return fmt.Errorf("-check has found %s. Correct that, or leave out -check", output.Count(broken, "broken value"))
	case ask == nil || !console.IsInteractive():
		return nil
	}
	return ask(ctx, "Store "+output.Count(broken, "broken value")+" anyway? [y/N] ")
}

// checkSyntax is syntax.Check for the value that a proposal writes, if any.
func (p Proposal) checkSyntax() error {
	switch {
	case p.Target == nil && p.Delete:
		return nil
	case p.Target == nil:
		return syntax.Check(p.Key, p.Now.Value, p.Value)
	}
	return syntax.Check(p.Target.Key, p.Target.Value, p.Now.Value)
}

// ReadOldValue returns as much of a key's value as syntax.Check needs. It makes one attempt unless -check is set, so
// that an outage doesn't keep the write waiting twice.
func (g SyntaxGuard) ReadOldValue(ctx context.Context, gateway *client.Client, key string) (
	old []byte, exists bool, err error,
) {
	read := func() (progressed bool, _ error) {
		resp, err := gateway.OpenValue(ctx, key)
		if err != nil {
			return false, err
		}
		defer resp.Body.Close()
		old, err = keyspace.ReadBody(io.LimitReader(resp.Body, syntax.MaxBytes+1))
		return false, err
	}
	if g.Strict {
		err = gateway.Retry(ctx, read)
	} else {
		_, err = read()
	}
	if errors.Is(err, client.ErrNoKey) {
		return nil, false, nil
	} else if err != nil {
		return nil, false, fmt.Errorf("the syntax of %s can't be checked against its old value: %w", output.Printable(key), err)
	}
	return old, true, nil
}
