package output

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// This file formats the parts of messages.

// Count returns a number with its noun, in the singular or the plural.
func Count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// SomeKeys counts keys, and names the first.
type SomeKeys struct {
	N     int
	First string
}

// Add counts n keys, of which key is one.
func (k *SomeKeys) Add(n int, key string) { k.N, k.First = k.N+n, cmp.Or(k.First, key) }

// String implements fmt.Stringer.
func (k SomeKeys) String() string {
	if k.N == 1 {
		return Printable(k.First)
	}
	return fmt.Sprintf("%d keys, such as %s", k.N, Printable(k.First))
}

// ShortTime formats a local time, with the date only if it isn't today.
func ShortTime(t time.Time) string {
	if t = t.Local(); t.Format(time.DateOnly) == time.Now().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}

var plainWord = regexp.MustCompile(`^[A-Za-z0-9_./:@,+-]+$`)

// ShellWord quotes a word for a shell. What a terminal can't show becomes an escape in $'…'.
func ShellWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	} else if !strings.ContainsFunc(word, IsInvisible) {
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	quoted := []byte("$'")
	for _, c := range []byte(word) {
		if plainWord.Match([]byte{c}) {
			quoted = append(quoted, c)
		} else {
			quoted = fmt.Appendf(quoted, `\%03o`, c)
		}
	}
	return string(quoted) + "'"
}

// ShellOperand returns a name as the last argument of a suggested command: quoted for a shell, and after -- if the
// command would take it for a flag.
func ShellOperand(name string) string {
	if strings.HasPrefix(name, "-") {
		return "-- " + ShellWord(name)
	}
	return ShellWord(name)
}

// ShellWords returns a command line, quoted for a shell.
func ShellWords(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = ShellWord(word)
	}
	return strings.Join(quoted, " ")
}
