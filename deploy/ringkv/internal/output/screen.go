package output

import (
	"cmp"
	"io"
	"math"
	"os"
	"strings"

	"github.com/rivo/uniseg"
	"golang.org/x/term"
)

// A Screen describes the terminal that output goes to. The zero value stands for a pipe or a file.
type Screen struct {
	Width, Height int
	Colour        bool
}

// IsTerminal reports whether f is a file that is connected to a terminal.
func IsTerminal(f any) bool {
	file, ok := f.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// ScreenOf returns the present size of a terminal, and whether it gets colours.
func ScreenOf(out io.Writer) Screen {
	file, ok := out.(*os.File)
	if !ok || !IsTerminal(file) {
		return Screen{}
	}
	width, height, _ := term.GetSize(int(file.Fd())) // 0 if the terminal doesn't say
	return Screen{Width: cmp.Or(width, math.MaxInt32), Height: cmp.Or(height, 24),
		Colour: os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"}
}

func (s Screen) isTerminal() bool { return s.Width > 0 }

// A Style is the parameter of an SGR escape sequence, or empty for plain text.
type Style string

// The terminal's theme chooses the shades.
const (
	Red    Style = "31"
	Green  Style = "32"
	Yellow Style = "33"
	cyan   Style = "36"
	bold   Style = "1"
)

// Paint returns text in a style, if the screen gets colours. It escapes nothing.
func (s Screen) Paint(style Style, text string) string {
	if !s.Colour || style == "" {
		return text
	}
	return "\x1b[" + string(style) + "m" + text + "\x1b[m"
}

// Lines returns how many lines of the screen a text without colours takes.
func (s Screen) Lines(text string) (n int) {
	for line := range strings.Lines(text) {
		n += len(wrap(strings.TrimSuffix(line, "\n"), s.Width))
	}
	return n
}

// escape is ForTerminal for a part of a line.
func escape(text string) string { return strings.TrimSuffix(string(ForTerminal([]byte(text))), "\n") }

// splitAt returns as much of text as fits into width columns, but at least one character, and the rest.
func splitAt(text string, width int) (head, rest string) {
	state := -1
	for rest = text; rest != ""; {
		_, next, columns, nextState := uniseg.FirstGraphemeClusterInString(rest, state)
		if width -= columns; width < 0 && len(rest) < len(text) {
			break
		}
		rest, state = next, nextState
	}
	return text[:len(text)-len(rest)], rest
}

// wrap splits text into one or more lines of at most width columns.
func wrap(text string, width int) (lines []string) {
	for text != "" || lines == nil {
		head, rest := splitAt(text, width)
		lines, text = append(lines, head), rest
	}
	return lines
}

// Paragraph returns a sentence with its newline. On a terminal, lines break between words, and go on with an indent. A
// word that is too long for a line is left to the terminal.
func (s Screen) Paragraph(text string) string {
	var lines strings.Builder
	used := 0
	for i, word := range strings.Split(text, " ") {
		width := uniseg.StringWidth(word)
		if i > 0 && s.isTerminal() && used+1+width > s.Width {
			lines.WriteString("\n" + indent)
			used = len(indent)
		} else if i > 0 {
			lines.WriteByte(' ')
			used++
		}
		lines.WriteString(word)
		used += width
	}
	return lines.String() + "\n"
}

// cutEnd shortens a text that is wider than width.
func cutEnd(text string, width int) string {
	head, _ := splitAt(text, width-1)
	return head + "…"
}

// cutMiddle shortens a name that is wider than width. It keeps more of the end, where the names in a folder differ.
func cutMiddle(name string, width int) string {
	head, rest := splitAt(name, width/3)
	room := width - 1 - uniseg.StringWidth(head)
	for uniseg.StringWidth(rest) > room {
		_, rest = splitAt(rest, uniseg.StringWidth(rest)-room)
	}
	return head + "…" + rest
}
