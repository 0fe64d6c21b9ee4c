package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/schollz/progressbar/v3"

	"ringkv/deploy/internal/output"
	"ringkv/gateway/record"
	"ringkv/gateway/settings"
)

var grepCommand = command{
	name: "grep", args: "PATTERN [PREFIX]", about: "prints the lines of values that match PATTERN",
	json: "print each match as a JSON object on one line, with the key, and the line's number and text",
	more: `
  ringkv grep db1.internal app/
  ringkv grep -il 'password|secret'

It searches all keys, or those that begin with PREFIX, and prints KEY:LINE. PATTERN is a
regular expression in Go's syntax, which is close to that of grep -E. Write -- before a
pattern that begins with a dash. If a binary value matches, only its key is printed, on
standard error. Keys that the ACL token can't read are left out, with a warning.

The exit status is 0 if a line matches, 1 if none does, and 2 after any error: also if
the search is incomplete, or if no key begins with PREFIX.`,
	prepare: func(flags *flag.FlagSet) func(context.Context, call) error {
		ignoreCase := flags.Bool("i", false, "ignore the case of letters")
		onlyKeys := flags.Bool("l", false, "print only the keys whose values match")
		fixed := flags.Bool("F", false, "take PATTERN as plain text, and not as a regular expression")
		flags.Bool("r", false, "has no effect, since subfolders are always searched")
		return func(ctx context.Context, c call) error {
			pattern, err := compilePattern(c.arg(), *fixed, *ignoreCase)
			if err != nil {
				return &settings.UsageError{Problem: output.Line(err.Error()) + ". To search for plain text, add -F"}
			}
			c.args = c.args[1:] // messages about empty results take the first argument for the prefix
			s := search{call: c, pattern: pattern, onlyKeys: *onlyKeys, bar: output.NewKeyCounter(nil,
				progressbar.OptionSetSpinnerChangeInterval(0))} // a spinner's goroutine would draw between matches
			return s.run(ctx)
		}
	},
}

// compilePattern takes each line of a pattern as an alternative, as grep does.
func compilePattern(pattern string, fixed, ignoreCase bool) (*regexp.Regexp, error) {
	if fixed {
		pattern = regexp.QuoteMeta(pattern)
	}
	if pattern = strings.ReplaceAll(pattern, "\n", "|"); ignoreCase {
		pattern = "(?i)" + pattern
	}
	return regexp.Compile(pattern)
}

// A search is one invocation of ringkv grep.
type search struct {
	call
	pattern  *regexp.Regexp
	onlyKeys bool
	bar      *progressbar.ProgressBar
	matched  bool
}

// A match is what -json prints.
type match struct {
	Key    string  `json:"key"`
	Line   int     `json:"line,omitempty"` // counts from 1
	Text   *string `json:"text,omitempty"`
	Binary bool    `json:"binary,omitempty"`
}

// run returns an error with grep's exit status, unless a line has matched.
func (s *search) run(ctx context.Context) error {
	open, stop := output.UntilClosed(ctx, s.out)
	defer stop()
	out, isTerminal := bufio.NewWriter(s.out), output.IsTerminal(s.out)
	err := s.scan(open, s.bar, func(rec record.Record) error {
		if err := s.searchValue(rec, out, isTerminal); err != nil {
			return err
		}
		return out.Flush()
	})
	isClosed := err != nil && ctx.Err() == nil && (open.Err() != nil || errors.Is(err, syscall.EPIPE))
	switch {
	case isClosed && s.matched: // the reader, such as head, has what it wants
		return nil
	case isClosed:
		return &settings.Exit{Status: 2}
	case err != nil:
		return &settings.Exit{Status: 2, Err: err}
	case !s.matched:
		return &settings.Exit{Status: 1}
	}
	return nil
}

// searchValue prints the matches in one value.
func (s *search) searchValue(rec record.Record, out *bufio.Writer, isTerminal bool) (err error) {
	number, isFirst := 0, true
	for line := range bytes.Lines(rec.Value) {
		line = bytes.TrimSuffix(line, []byte("\n"))
		if number++; !s.pattern.Match(line) {
			continue
		}
		if isFirst {
			s.matched, isFirst = true, false
			_ = s.bar.Clear() // fails only if the terminal is gone
			if s.onlyKeys || !isText(rec.Value) {
				return s.printKey(rec.Key, out)
			}
		}
		if s.json {
			err = s.printJSON(match{Key: rec.Key, Line: number, Text: new(string(line))})
		} else {
			err = printKeyAndText(out, rec.Key, line, isTerminal)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// printKey reports a value that matches, without its lines.
func (s *search) printKey(key string, out *bufio.Writer) (err error) {
	switch {
	case s.json:
		err = s.printJSON(match{Key: key, Binary: !s.onlyKeys})
	case s.onlyKeys:
		_, err = fmt.Fprintln(out, listedName(key))
	default:
		hint("%s: binary value matches", printable(key))
	}
	return err
}

// isText reports whether a value is UTF-8 without a NUL, which is what grep takes for text.
func isText(value []byte) bool { return utf8.Valid(value) && bytes.IndexByte(value, 0) < 0 }

// printKeyAndText prints KEY:TEXT, and a newline unless text ends with one.
func printKeyAndText(out *bufio.Writer, key string, text []byte, isTerminal bool) error {
	end := ""
	if isTerminal {
		text = output.ForTerminal(text)
	} else if !bytes.HasSuffix(text, []byte("\n")) {
		end = "\n"
	}
	_, err := fmt.Fprintf(out, "%s:%s%s", listedName(key), text, end)
	return err
}
