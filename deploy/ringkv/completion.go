package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"ringkv/gateway/settings"
)

// This file is shell completion. The scripts know no command or flag: on each Tab they pass the line
// to `ringkv __complete SHELL LINE`, which answers from the table of commands. So they can't go
// stale, and `make install` copies them without running a program that may be for another CPU.

var (
	//go:embed completion/ringkv.bash
	bashScript string
	//go:embed completion/_ringkv
	zshScript string
)

var completionCommand = command{
	name: "completion", args: "SHELL", about: "prints the completion script for bash or zsh",
	offline: true, run: printScript,
	more: `
  eval "$(ringkv completion bash)"    # in ~/.bashrc
  eval "$(ringkv completion zsh)"     # in ~/.zshrc, after compinit

It completes commands, flags, file names and keys. Keys come from the gateway that the
command would use, one folder at a time, if at most 1000 names match. make install and
the Debian package install both scripts where the shells find them.`,
}

func printScript(_ context.Context, c call) error {
	script := map[string]string{"bash": bashScript, "zsh": zshScript}[c.arg()]
	if script == "" {
		return &settings.UsageError{Problem: fmt.Sprintf("there is no completion for %q: name bash or zsh",
			c.arg())}
	}
	_, err := io.WriteString(c.out, script)
	return err
}

const (
	completionTimeout = 2 * time.Second // for the keys, since the user's shell waits
	maxCompletions    = 1000
)

// errShellCompletesFiles has the exit status that tells the scripts to complete a file name.
var errShellCompletesFiles = &settings.Exit{Status: 3}

// complete prints the candidates for the last word of a line, in the form that a script documents.
func complete(ctx context.Context, shell, text string, out io.Writer) error {
	line := splitLine(text)
	if line.redirected {
		return errShellCompletesFiles
	}
	found, err := candidates(ctx, line.words, line.current)
	if err != nil {
		return err
	}
	var lines strings.Builder
	for _, word := range found {
		rest, ok := strings.CutPrefix(word, line.current)
		// Within `...`, shells remove one level of backslashes, so no quoting of these two is safe.
		if !ok || strings.ContainsAny(word, "`\\") || !utf8.ValidString(word) ||
			strings.ContainsFunc(word, isInvisible) {
			continue
		}
		if shell == "bash" {
			word, ok = line.quoteForBash(rest)
		}
		if ok {
			lines.WriteString("+" + word + "\n")
		}
	}
	_, err = io.WriteString(out, lines.String())
	return err
}

// candidates returns what may follow some words, the first of which is the program. It may include
// words that don't begin with current.
func candidates(ctx context.Context, words []string, current string) (found []string, err error) {
	if len(words) < 2 {
		for _, c := range commands {
			found = append(found, c.name)
		}
		return append(found, "-h", "-version"), nil
	}
	i := slices.IndexFunc(commands, func(c command) bool { return c.name == words[1] })
	if i < 0 {
		return nil, nil
	}
	c, args := commands[i], words[2:]
	flags, address, _ := c.newFlags()
	positional, err := c.parse(flags, args)
	isFlag := strings.HasPrefix(current, "-") && !slices.Contains(args, "--")
	switch name, _, hasValue := strings.Cut(current, "="); {
	case err != nil: // the last word may be a flag that lacks its value
		return nil, flagValue(flags, words[len(words)-1])
	case isFlag && hasValue:
		return nil, flagValue(flags, name)
	case isFlag:
		dashes := "-"
		if strings.HasPrefix(current, "--") {
			dashes = "--"
		}
		flags.VisitAll(func(f *flag.Flag) { found = append(found, dashes+f.Name) })
		return found, nil
	}
	switch name := c.argName(len(positional)); {
	case (name == "KEY" || name == "PREFIX") && !settings.Given(flags)["data"]:
		return keyNames(ctx, *address, current)
	case (name == "VALUE" || name == "FILE") && strings.HasPrefix(current, "@"):
		return markedFiles(current), nil
	case name == "FILE":
		return nil, errShellCompletesFiles
	case name == "SHELL":
		return []string{"bash", "zsh"}, nil
	}
	return nil, nil
}

// flagValue returns errShellCompletesFiles if word is a flag whose value is a path.
func flagValue(flags *flag.FlagSet, word string) error {
	if f := flags.Lookup(strings.TrimLeft(word, "-")); f != nil {
		if kind, _ := flag.UnquoteUsage(f); kind == "directories" {
			return errShellCompletesFiles
		}
	}
	return nil
}

// keyNames returns the keys and folders that begin with prefix: all or none, since a shell inserts
// the beginning that its candidates share.
func keyNames(ctx context.Context, address, prefix string) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	gateway, err := connect(address)
	if err != nil {
		return nil, err
	}
	l := lister{gateway: gateway, prefix: prefix, pageSize: maxCompletions + 1}
	err = l.each(ctx, func(name string) error {
		if names = append(names, name); len(names) > maxCompletions {
			return errors.New("too many keys match")
		}
		return nil
	})
	return names, err
}

// markedFiles returns the entries of the directory in a word such as @dir/na. Shells don't look for
// a file name after an @, and don't expand a ~ there.
func markedFiles(word string) (found []string) {
	dir, base := filepath.Split(word[1:])
	entries, _ := os.ReadDir(dir + ".") // what can't be read isn't offered
	for _, entry := range entries {
		name := dir + entry.Name()
		if !strings.HasPrefix(entry.Name(), base) || base == "" && entry.Name()[0] == '.' {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			name += "/"
		}
		found = append(found, "@"+name)
	}
	return found
}

// A commandLine is what a user has typed up to the cursor. Quotes are removed from its words, and
// nothing is expanded.
type commandLine struct {
	words      []string // before the current one, without redirections
	current    string
	redirected bool // the current word is the file of a redirection
	quote      byte // the quote that is open at the cursor, or 0
	escaped    bool // the line ends in a backslash
}

func splitLine(text string) (l commandLine) {
	inWord := false
	for _, c := range []byte(text) {
		switch {
		case l.escaped:
			if l.quote == '"' && !strings.ContainsRune("$`\"\\", rune(c)) {
				l.current += `\`
			}
			l.current, l.escaped = l.current+string([]byte{c}), false
		case c == '\\' && l.quote != '\'':
			l.escaped, inWord = true, true
		case l.quote != 0 && c == l.quote:
			l.quote = 0
		case l.quote == 0 && (c == '\'' || c == '"'):
			l.quote, inWord = c, true
		case l.quote == 0 && strings.ContainsRune(" \t\n<>", rune(c)):
			if inWord && !l.redirected {
				l.words = append(l.words, l.current)
			}
			l.redirected = c == '<' || c == '>' || l.redirected && !inWord
			l.current, inWord = "", false
		default:
			l.current, inWord = l.current+string([]byte{c}), true
		}
	}
	return l
}

// quoteForBash returns what to type at the cursor so that the current word gains exactly rest. bash
// inserts candidates as they are, and anybody who can write a key chooses their text. ok is false if
// rest has a character that is special within the open quotes.
func (l commandLine) quoteForBash(rest string) (typed string, ok bool) {
	switch l.quote {
	case '\'':
		return rest, !strings.Contains(rest, "'")
	case '"':
		return rest, !strings.ContainsAny(rest, `$"!`) && !l.escaped
	}
	for _, r := range rest {
		if r < utf8.RuneSelf && !unicode.IsLetter(r) && !unicode.IsDigit(r) &&
			!strings.ContainsRune("/._-", r) {
			typed += `\`
		}
		typed += string(r)
	}
	if l.escaped { // bash has inserted the backslash that several candidates began with
		return strings.CutPrefix(typed, `\`)
	}
	return typed, true
}
