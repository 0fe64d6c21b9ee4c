package historycmd

import (
	"errors"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
)

// An authorFilter is the flag -by of log and undo. Without the flag, it selects all changes. It is not safe for
// concurrent use.
type authorFilter struct {
	name string

	hasMatched bool
	others     []string        // the first few authors that didn't match
	unknown    output.SomeKeys // counts the changes that may be that author's
}

func byFlag(flags *cli.Flags, about string) *authorFilter {
	f := &authorFilter{}
	flags.Func("by", about+" this `author`: the whole description or accessor of a token, an address, or a cell BY of "+
		"ringkv log", func(text string) error {
		if text == "" { // an unset variable in a script must not mean all authors
			return errors.New("want an author, as the column BY of ringkv log shows it")
		}
		f.name = text
		return nil
	})
	return f
}

func (f *authorFilter) isSet() bool { return f.name != "" }

// matches reports whether the flag names an author. No part of a name matches: 10.0.0.7 isn't 10.0.0.70.
func (f *authorFilter) matches(by client.Author) bool {
	return !f.isSet() || slices.Contains([]string{by.Description, by.Accessor, by.Client}, f.name) || f.name == by.String()
}

// selects is matches for a change, of which it takes note for remark.
func (f *authorFilter) selects(e keyspace.Event) bool {
	const mostOthers = 5
	switch {
	case f.matches(e.By):
		f.hasMatched = true
		return true
	case e.Change == "expire":
	case e.By.Client == "":
		f.unknown.Add(1, e.Key)
	case len(f.others) < mostOthers && !slices.Contains(f.others, output.ShellWord(e.By.String())):
		f.others = append(f.others, output.ShellWord(e.By.String()))
	}
	return false
}

// remark says what the filter may have missed, and which authors there are if it has selected nothing.
func (f *authorFilter) remark(console *output.Console) {
	if f.unknown.N > 0 {
		console.Hint("-by leaves out %s without a known author, such as one of %s. To see those, use ringkv log -by -",
			output.Count(f.unknown.N, "change"), output.Printable(f.unknown.First))
	}
	if !f.hasMatched && len(f.others) > 0 {
		console.Hint("none of these changes is by %s. Their authors include %s", output.Printable(f.name),
			strings.Join(f.others, ", "))
	}
}
