package settings

import (
	"flag"
	"io"
	"math"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

// This file fits help texts to a terminal. A pipe gets them as they are written, since the reference and the man pages
// are generated from that form.

// PrintHelp prints a help text. On a terminal, it wraps the paragraphs, lists and examples that are too wide. An entry
// of a list has two spaces before its description, and an example is any other indented line.
func PrintHelp(out io.Writer, text string) error {
	_, err := io.WriteString(out, fitHelp(text, terminalWidth(out)))
	return err
}

// PrintFlags is fs.PrintDefaults with lines that fit 80 columns, or a terminal that is narrower.
func PrintFlags(fs *flag.FlagSet, out io.Writer) error {
	const indent, indentWidth = "    \t", 8 // as package flag indents the first line
	width := min(80, terminalWidth(out)) - indentWidth
	var plain, wrapped strings.Builder
	defer fs.SetOutput(fs.Output())
	fs.SetOutput(&plain)
	fs.PrintDefaults()
	for line := range strings.Lines(plain.String()) {
		if start, help, found := strings.Cut(line, "\t"); found {
			line = start + "\t" + wrap(strings.Fields(help), width, "\n"+indent) + "\n"
		}
		wrapped.WriteString(line)
	}
	_, err := io.WriteString(out, wrapped.String())
	return err
}

// terminalWidth returns the columns of the terminal that out is, and no limit for any other output.
func terminalWidth(out io.Writer) int {
	if file, isFile := out.(*os.File); isFile {
		if width, _, err := term.GetSize(int(file.Fd())); err == nil && width > 0 {
			return width
		}
	}
	return math.MaxInt
}

var (
	// listEntry matches a term with the spaces around it, and its description. A shell comment is no description.
	listEntry = regexp.MustCompile(`^( *\S.*?  +)([^# ].*)$`)
	// shellWord matches a part of a command that must stay on one line: a word with its quotes, or a comment.
	shellWord = regexp.MustCompile(`#.*|(?:"[^"]*"|'[^']*'|\S)+`)
)

// fitHelp wraps those parts of a help text that are wider than width.
func fitHelp(text string, width int) string {
	var fitted []string
	for lines := strings.Split(text, "\n"); len(lines) > 0; {
		n := 1 // the lines of a paragraph are wrapped together
		for isProse(lines[0]) && n < len(lines) && isProse(lines[n]) {
			n++
		}
		fitted = append(fitted, fitLines(lines[:n], width))
		lines = lines[n:]
	}
	return strings.Join(fitted, "\n")
}

func isProse(line string) bool { return line != "" && line[0] != ' ' && !listEntry.MatchString(line) }

// fitLines wraps the lines of one paragraph, one entry of a list, or one example.
func fitLines(lines []string, width int) string {
	text, widest := strings.Join(lines, "\n"), 0
	for _, line := range lines {
		widest = max(widest, utf8.RuneCountInString(line))
	}
	if widest <= width {
		return text
	}
	if isProse(lines[0]) {
		return wrap(strings.Fields(text), width, "\n")
	}
	indent := text[:len(text)-len(strings.TrimLeft(text, " "))]
	hanging := indent + "    "
	entry := listEntry.FindStringSubmatch(text)
	if entry == nil { // the backslash lets a shell read the lines as one command
		const continued = ` \`
		return indent + wrap(shellWord.FindAllString(text, -1), width-len(hanging+continued), continued+"\n"+hanging)
	}
	head, description := entry[1], strings.Fields(entry[2])
	if len(head) > width/2 { // too little space is left beside the term
		head = strings.TrimRight(head, " ") + "\n" + hanging
	} else {
		hanging = strings.Repeat(" ", len(head))
	}
	return head + wrap(description, width-len(hanging), "\n"+hanging)
}

// wrap fills lines of at most width columns with words, and joins them by lineBreak. A longer word gets its own line.
func wrap(words []string, width int, lineBreak string) string {
	var lines []string
	for _, word := range words {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return strings.Join(lines, lineBreak)
}
