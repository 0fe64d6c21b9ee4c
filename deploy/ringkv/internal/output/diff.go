package output

import (
	"strings"

	"ringkv/deploy/ringkv/internal/linediff"
)

var diffStyles = map[linediff.Kind]Style{
	linediff.Removed: Red, linediff.Added: Green, linediff.Hunk: cyan, linediff.Note: Yellow,
}

// DiffLine returns a line of a diff, escaped and indented to stand below a row. On a terminal, tabs and the final
// spaces of changed lines are visible. A long line wraps within the indentation, so that no value can pose as a row or
// as another line of the diff.
func (s Screen) DiffLine(l linediff.Line) string {
	text, mark := escape(l.Text), string(rune(l.Kind))
	if !s.isTerminal() {
		return indent + mark + text + "\n"
	}
	if trimmed := strings.TrimRight(text, " "); l.Kind != linediff.Unchanged {
		text = trimmed + strings.Repeat("␣", len(text)-len(trimmed))
	}
	var b strings.Builder
	for _, part := range wrap(strings.ReplaceAll(text, "\t", "→   "), s.Width-len(indent)-1) {
		b.WriteString(indent + s.Paint(diffStyles[l.Kind], mark+part) + "\n")
		mark = "↳"
	}
	return b.String()
}
