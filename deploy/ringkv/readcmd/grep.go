package readcmd

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"syscall"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/valuetext"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/protocol/record"
)

var Grep = cli.Command{
	Name: "grep", Args: "PATTERN [PREFIX]", About: "prints the lines of values that match PATTERN",
	JSON: "print each match as a JSON object on one line, with the key, and the line's number and text",
	More: `
  ringkv grep db1.internal app/
  ringkv grep -il 'password|secret'

It searches all keys, or those that begin with PREFIX, and prints KEY:LINE. PATTERN is a
regular expression in Go's syntax, which is close to that of grep -E. Write -- before a
pattern that begins with a dash. A byte that isn't UTF-8 matches as Latin-1, and is printed
as \xe9. If a binary value matches, which is one with a NUL that isn't UTF-16, only its key is
printed, on standard error. Keys that the ACL token can't read are left out, with a warning.

The exit status is 0 if a line matches, 1 if none does, and 2 after any error: also if
the search is incomplete, or if no key begins with PREFIX.`,
	Prepare: func(flags *cli.Flags) cli.RunFunc {
		ignoreCase := flags.Bool("i", false, "ignore the case of letters")
		onlyKeys := flags.Bool("l", false, "print only the keys whose values match")
		fixed := flags.Bool("F", false, "take PATTERN as plain text, and not as a regular expression")
		flags.Bool("r", false, "has no effect, since subfolders are always searched")
		extended := flags.Bool("E", false, "has no effect on PATTERN, which always has the extended syntax")
		numbered := flags.Bool("n", false, "print the number of each line, as KEY:NUMBER:LINE")
		return func(ctx context.Context, c cli.Call) error {
			typed := c.Arg()
			pattern, err := compilePattern(typed, *fixed, *ignoreCase)
			if err != nil {
				return &settings.UsageError{Problem: output.Line(err.Error()) + ". To search for plain text, add -F"}
			}
			c.Args = c.Args[1:] // messages about empty results take the first argument for the prefix
			s := search{Call: c, pattern: pattern, onlyKeys: *onlyKeys, bar: output.BeginReading(ctx, c.Arg(), nil)}
			if s.numbered = *numbered; !*fixed {
				s.typed, s.otherEscape = []byte(typed), findOtherEscape(typed, *extended)
			}
			return s.run(ctx)
		}
	},
	NoMeans: "no line matches", Quiet: "quiet: print only errors and warnings, and stop at the first match",
}

// compilePattern takes each line of a pattern as an alternative, as grep does.
func compilePattern(pattern string, fixed, ignoreCase bool) (*regexp.Regexp, error) {
	pattern = string(invalidAsLatin1([]byte(pattern)))
	if fixed {
		pattern = regexp.QuoteMeta(pattern)
	}
	if pattern = strings.ReplaceAll(pattern, "\n", "|"); ignoreCase {
		pattern = "(?i)" + pattern
	}
	return regexp.Compile(pattern)
}

var escapeSequence = regexp.MustCompile(`\\.`)

// findOtherEscape returns the first escape in a pattern that is an operator for the system's grep, and plain text here.
func findOtherEscape(pattern string, extended bool) string {
	operators := "<>"
	if !extended {
		operators += "|(){}+?"
	}
	for _, sequence := range escapeSequence.FindAllString(pattern, -1) {
		if strings.Contains(operators, sequence[1:]) {
			return sequence
		}
	}
	return ""
}

// A search is one invocation of ringkv grep.
type search struct {
	cli.Call
	pattern  *regexp.Regexp
	onlyKeys bool
	bar      *output.Progress
	numbered bool
	matched  bool

	// These explain a search without a match. They are zero with -F.
	typed       []byte // the pattern as plain text
	sawTyped    bool   // a value contains typed
	otherEscape string // see findOtherEscape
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
	open, stop := output.UntilClosed(ctx, s.Out)
	defer stop()
	out, isTerminal := bufio.NewWriter(s.Out), output.IsTerminal(s.Out)
	err := scan(open, s.Call, record.Version{}, s.bar, func(rec record.Record) error {
		if err := s.searchValue(rec, out, isTerminal); err != nil {
			return err
		}
		return out.Flush()
	})
	isClosed := err != nil && ctx.Err() == nil && (open.Err() != nil || errors.Is(err, syscall.EPIPE))
	switch {
	case errors.Is(err, errMatched), isClosed && s.matched: // the reader, such as head, has what it wants
		return nil
	case isClosed:
		return &settings.Exit{Status: 2}
	case err != nil:
		return &settings.Exit{Status: 2, Err: errors.New(err.Error())} // not a NoError, even for a wrong PREFIX
	case !s.matched:
		s.explainNoMatch()
		return cli.AnswerNo(&settings.Exit{Status: 1})
	}
	return nil
}

// errMatched ends a quiet search.
var errMatched = errors.New("a line matches")

// explainNoMatch warns if the system's grep would have read the pattern otherwise.
func (s *search) explainNoMatch() {
	switch {
	case s.otherEscape == `\<` || s.otherEscape == `\>`:
		s.Hint(`nothing matches, but %s is a plain %s here. For the edge of a word, write \b`,
			s.otherEscape, s.otherEscape[1:])
	case s.otherEscape != "":
		s.Hint("nothing matches, but %s is a plain %s here, as for grep -E. For the operator, leave out the backslash. "+
			"If you mean the character, -E turns this warning off", s.otherEscape, s.otherEscape[1:])
	case s.sawTyped:
		s.Hint("nothing matches PATTERN as a regular expression, but a value has it as plain text: add -F")
	}
}

// searchValue prints the matches in one value.
func (s *search) searchValue(rec record.Record, out *bufio.Writer, isTerminal bool) (err error) {
	text, encoding := valuetext.Decode(rec.Value)
	s.sawTyped = s.sawTyped || (!s.matched && len(s.typed) > 0 && bytes.Contains(text, s.typed))
	number, isFirst := 0, true
	for line := range bytes.Lines(text) {
		line = bytes.TrimSuffix(line, []byte("\n"))
		number++
		if !s.matches(line, encoding) {
			continue
		}
		if s.Quiet {
			return errMatched
		}
		if isFirst {
			s.matched, isFirst = true, false
			s.HideProgress(s.Out)
			if s.onlyKeys || encoding == valuetext.Binary {
				return s.printKey(rec.Key, out)
			}
		}
		line = escapeInvalid(line)
		if s.JSON {
			err = s.PrintJSON(match{Key: rec.Key, Line: number, Text: new(string(line))})
		} else if s.numbered {
			err = printKeyAndText(out, rec.Key, fmt.Appendf(nil, "%d:%s", number, line), isTerminal)
		} else {
			err = printKeyAndText(out, rec.Key, line, isTerminal)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// matches reports whether the pattern matches a line of a value.
func (s *search) matches(line []byte, encoding valuetext.Encoding) bool {
	if encoding == valuetext.Binary {
		return s.pattern.Match(line)
	}
	hasPrintedEscape := strings.Contains(s.pattern.String(), `\\x`) // as after -F with a line that grep has printed
	return s.pattern.Match(invalidAsLatin1(line)) || (hasPrintedEscape && s.pattern.Match(escapeInvalid(line)))
}

// printKey reports a value that matches, without its lines.
func (s *search) printKey(key string, out *bufio.Writer) (err error) {
	switch {
	case s.JSON:
		err = s.PrintJSON(match{Key: key, Binary: !s.onlyKeys})
	case s.onlyKeys:
		_, err = fmt.Fprintln(out, listedName(key))
	default:
		s.Hint("%s: binary value matches", output.Printable(key))
	}
	return err
}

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
