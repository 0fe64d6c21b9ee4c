package cli

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
)

// This file explains empty results, and names that may be wrong. An empty result is a success if the key or prefix
// exists, and an error if it doesn't, since the name may have a typo.

// ExplainEmptyList returns the result of a command that has found so many keys and ended with err.
// To find none is a success only without a prefix.
func (c Call) ExplainEmptyList(found int, err error) error {
	switch {
	case found > 0 || err != nil:
		return err
	case c.Arg() == "":
		c.Inform("there are no keys")
		return nil
	case c.Gateway != nil && c.Gateway.LeftOut() != "":
		return AllInConsul(c.Gateway.LeftOut())
	}
	return c.NoSuchKey(fmt.Errorf("there is no key that begins with %q%s", c.Arg(),
		cmp.Or(c.LeadingSlashAdvice(), c.ListAdvice())))
}

// ListAdvice returns a sentence to append to a message if the argument may have a typo. It names the command that
// lists the argument's parent folder. It is empty if the command reads data directories, which ls can't list.
func (c Call) ListAdvice() string {
	if c.Gateway == nil {
		return ""
	}
	parent, _ := path.Split(strings.TrimSuffix(c.Arg(), "/"))
	if parent == "" {
		return ". To see which names exist, run ringkv ls"
	}
	return ". To see which names exist, run ringkv ls " + output.ShellOperand(parent)
}

var ErrAllInConsul = errors.New("this command doesn't see the keys that are in Consul")

func HintLeftOut(console *output.Console, names string) {
	console.Hint("this leaves out the keys that are in Consul: %s. Use consul kv for them", names)
}

func AllInConsul(names string) error {
	return fmt.Errorf("%w: %s. ringkv itself has none here. If the name is right, use consul kv", ErrAllInConsul, names)
}

// FolderAdvice returns a sentence to append to a message if the argument lacks the slash that a
// folder's name ends in.
func (c Call) FolderAdvice() string {
	if c.Arg() == "" || strings.HasSuffix(c.Arg(), "/") {
		return ""
	}
	return ". If it is a folder, add a slash: " + output.Printable(strings.TrimLeft(c.Arg(), "/")+"/")
}

// LeadingSlashAdvice returns a sentence to append to a message if the argument begins with a slash.
// `consul kv` strips that slash, but /kv/ can store such keys.
func (c Call) LeadingSlashAdvice() string {
	if !strings.HasPrefix(c.Arg(), "/") {
		return ""
	}
	return ". Leave out the leading slash: unlike consul kv, ringkv takes it as part of the name"
}
