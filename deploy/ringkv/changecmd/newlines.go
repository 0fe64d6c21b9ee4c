package changecmd

import (
	"bytes"
	"fmt"

	"ringkv/deploy/ringkv/internal/checkout"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/deploy/ringkv/internal/output"
)

// This file deals with the newline that editors and echo append. A program that parses "42" may refuse "42\n".

// trimFlag defines -trim. what names the input that the flag applies to.
func trimFlag(flags *cli.Flags, to *bool, what string) {
	flags.BoolVar(to, "trim", false, "drop the final newline of "+what+" that is one line of text. Other white space stays")
}

// gainedNewlines are the keys whose value has no final newline, and is about to get one.
type gainedNewlines struct {
	only      output.SomeKeys // values of one line that don't change otherwise
	edited    output.SomeKeys // values of one line that also change otherwise
	multiline output.SomeKeys // longer values that don't change otherwise
}

// note takes the old and the new value of a key that exists.
func (g *gainedNewlines) note(key string, old, value []byte) {
	if bytes.HasSuffix(old, []byte("\n")) || !keyspace.IsUTF8Text(old) {
		return
	}
	added, keepsOld := bytes.CutPrefix(value, old)
	isOnlyChange := keepsOld && (string(added) == "\n" || string(added) == "\r\n")
	switch canTrim := len(checkout.TrimLine(value)) < len(value); {
	case isOnlyChange && canTrim:
		g.only.Add(1, key)
	case isOnlyChange:
		g.multiline.Add(1, key)
	case canTrim && keyspace.IsOneLine(old):
		g.edited.Add(1, key)
	}
}

func (g *gainedNewlines) warnings() (all []string) {
	warn := func(format string, keys output.SomeKeys) {
		if keys.N > 0 {
			all = append(all, fmt.Sprintf(format, keys))
		}
	}
	warn("this adds only a final newline to %s. Programs may take it as part of the value: -trim drops it", g.only)
	warn("this also adds a final newline to %s. Programs may take it as part of the value: -trim drops it", g.edited)
	warn("this adds only a final newline to %s. A text of several lines keeps it even with -trim", g.multiline)
	return all
}
