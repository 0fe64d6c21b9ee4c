package main

import (
	"os"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"

	"ringkv/deploy/ringkv/internal/output"
)

// This file is the part of completion that knows the syntax of bash and zsh: it splits a typed line, and
// quotes the candidates.

// A shellLine is what a user has typed up to the cursor. Quotes are removed from its words, and
// nothing is expanded.
type shellLine struct {
	words      []string // before the current one, without redirections
	current    string
	redirected bool // the current word is the file of a redirection
	quote      byte // the quote that is open at the cursor, or 0
	escaped    bool // the line ends in a backslash
}

// splitShellLine parses the text before the cursor.
func splitShellLine(text string) (l shellLine) {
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
			l.redirected = c == '<' || c == '>' || (l.redirected && !inWord)
			l.current, inWord = "", false
		default:
			l.current, inWord = l.current+string([]byte{c}), true
		}
	}
	return l
}

// offer returns those of found that continue the current word and are safe to insert, in the form that
// the completion scripts read.
func (l shellLine) offer(found []string, bash bool) string {
	var lines strings.Builder
	for _, word := range found {
		rest, ok := strings.CutPrefix(word, l.current)
		// Within `...`, shells remove one level of backslashes, so no quoting of these two is safe.
		if !ok || strings.ContainsAny(word, "`\\") || !utf8.ValidString(word) ||
			strings.ContainsFunc(word, output.IsInvisible) {
			continue
		}
		if bash {
			word, ok = l.quoteForBash(rest)
		}
		if ok {
			lines.WriteString("+" + word + "\n")
		}
	}
	return lines.String()
}

// quoteForBash returns what to type at the cursor so that the current word gains exactly rest. bash
// inserts candidates as they are, and anybody who can write a key chooses their text. ok is false if
// rest has a character that is special within the open quotes.
func (l shellLine) quoteForBash(rest string) (typed string, ok bool) {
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

// markedFiles returns the entries of the directory in a word such as @dir/na. Shells don't look for
// a file name after an @, and don't expand a ~ there.
func markedFiles(word string) (found []string) {
	dir, base := filepath.Split(word[1:])
	entries, _ := os.ReadDir(dir + ".") // what can't be read isn't offered
	for _, entry := range entries {
		name := dir + entry.Name()
		if !strings.HasPrefix(entry.Name(), base) || (base == "" && entry.Name()[0] == '.') {
			continue
		}
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			name += "/"
		}
		found = append(found, "@"+name)
	}
	return found
}
