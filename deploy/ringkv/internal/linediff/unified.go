package linediff

import (
	"fmt"
	"iter"
	"strings"
	"unicode/utf8"
)

// A Kind is the role of a line in a diff, and its first character there.
type Kind byte

// A Hunk line has the numbers of the lines that follow. A Note says what the other lines don't show.
const (
	Unchanged Kind = ' '
	Removed   Kind = '-'
	Added     Kind = '+'
	Hunk      Kind = '@'
	Note      Kind = '\\'
)

// A Line is a line of a diff. Text is all that follows Kind, without a newline, and isn't escaped.
type Line struct {
	Kind Kind
	Text string
}

// Notef returns a Note.
func Notef(format string, args ...any) Line { return Line{Note, " " + fmt.Sprintf(format, args...)} }

const contextLines = 3

// These bound an abridged diff.
const (
	maxLines     = 1000     // once it has so many lines, no further change begins
	maxBytes     = 64 << 10 // nor after so many bytes
	maxRunLines  = 100      // removed or added lines in a row
	maxLineBytes = 2000
	longLine     = 120 // bytes of a line beyond which its unchanged parts are folded
	contextBytes = 24  // what stays on each side of a change within a long line
)

// Unified yields the hunks of a unified diff, with all changed lines in full.
func Unified(was, is string) iter.Seq[Line] {
	return func(yield func(Line) bool) { (&printer{was: was, is: is, yield: yield}).print() }
}

// Abridged is Unified for people. It replaces the unchanged parts of long lines with "…", and its length is bounded.
// Wherever it leaves out a change, a Note says so.
func Abridged(was, is string) iter.Seq[Line] {
	return func(yield func(Line) bool) { (&printer{was: was, is: is, yield: yield, abridges: true}).print() }
}

// A printer yields the lines of one diff.
type printer struct {
	was, is      string
	abridges     bool
	yield        func(Line) bool
	stopped      bool // yield has returned false
	lines, bytes int  // yielded so far
	omitted      int  // changed lines that came after the diff was full
}

func (p *printer) emit(l Line) {
	p.lines, p.bytes = p.lines+1, p.bytes+len(l.Text)
	p.stopped = p.stopped || !p.yield(l)
}

func (p *printer) isFull() bool { return p.abridges && (p.lines >= maxLines || p.bytes >= maxBytes) }

func (p *printer) print() {
	edits, exact := findEdits(p.was, p.is, "\n")
	if !exact {
		p.emit(Notef("Too many lines to match them all: some marked lines may be unchanged"))
	}
	needsNumbers := !p.abridges || countLines(p.was) > 1 || countLines(p.is) > 1
	var previous edit
	wasLine, isLine := 0, 0 // lines before the hunk
	for len(edits) > 0 {
		n := 1
		for n < len(edits) && countLines(p.was[edits[n-1].was.end:edits[n].was.start]) <= 2*contextLines {
			n++
		}
		hunk := p.withContext(edits[0], edits[n-1])
		wasLine += countLines(p.was[previous.was.start:hunk.was.start])
		isLine += countLines(p.is[previous.is.start:hunk.is.start])
		if needsNumbers && !p.isFull() {
			p.emit(Line{Hunk, fmt.Sprintf("@ -%s +%s @@", lineRange(wasLine, hunk.was.of(p.was)),
				lineRange(isLine, hunk.is.of(p.is)))})
		}
		at := hunk.was.start
		for _, e := range edits[:n] {
			p.printUnchanged(p.was[at:e.was.start])
			p.printChange(e.was.of(p.was), e.is.of(p.is))
			at = e.was.end
		}
		p.printUnchanged(p.was[at:hunk.was.end])
		previous, edits = hunk, edits[n:]
	}
	if p.omitted > 0 {
		p.emit(Notef("Not shown: %d more of the changed lines", p.omitted))
	}
}

// withContext returns the spans of a hunk.
func (p *printer) withContext(first, last edit) edit {
	head, tail := p.was[:first.was.start], p.was[last.was.end:]
	for range contextLines {
		head = head[:strings.LastIndexByte(strings.TrimSuffix(head, "\n"), '\n')+1]
		_, tail, _ = strings.Cut(tail, "\n")
	}
	before, after := first.was.start-len(head), len(p.was)-len(tail)-last.was.end
	return edit{span{len(head), last.was.end + after}, span{first.is.start - before, last.is.end + after}}
}

func countLines(text string) int {
	if text == "" {
		return 0
	}
	return strings.Count(text[:len(text)-1], "\n") + 1
}

// lineRange formats the position of text, which follows so many lines.
func lineRange(before int, text string) string {
	n := countLines(text)
	return fmt.Sprintf("%d,%d", before+min(n, 1), n)
}

func (p *printer) printUnchanged(text string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSuffix(line, "\n"); p.abridges && len(line) > longLine {
			line = line[:runeStart(line, longLine)] + "…"
		}
		if !p.isFull() {
			p.emit(Line{Unchanged, line})
		}
	}
}

func (p *printer) printChange(removed, added string) {
	if p.isFull() {
		p.omitted += countLines(removed) + countLines(added)
		return
	}
	if n := countLines(removed); p.abridges && n == countLines(added) && n <= maxRunLines {
		a, b := strings.SplitAfter(removed, "\n"), strings.SplitAfter(added, "\n")
		for i := range n {
			a[i], b[i] = fold(a[i], b[i])
		}
		removed, added = strings.Join(a, ""), strings.Join(b, "")
	}
	p.printRun(Removed, "removed", removed, p.is)
	p.printRun(Added, "added", added, p.was)
}

// printRun prints lines that only one text has. other is the whole other text.
func (p *printer) printRun(kind Kind, adjective, run, other string) {
	for n, start := 0, p.bytes; run != ""; n++ {
		if p.abridges && (n == maxRunLines || p.bytes-start > maxBytes/4) {
			p.emit(Notef("Not shown: %d more of the %s lines", countLines(run), adjective))
			return
		}
		line, rest, hasNewline := strings.Cut(run, "\n")
		if p.abridges && len(line) > maxLineBytes {
			p.emit(Line{kind, line[:runeStart(line, maxLineBytes)] + "…"})
			p.emit(Notef("Not shown: the rest of that line, which may have more changes"))
		} else {
			p.emit(Line{kind, line})
		}
		if !hasNewline && strings.HasSuffix(other, "\n") { // most values have none, so only a difference is noted
			p.emit(Notef("No newline at the end"))
		}
		run = rest
	}
}

// fold leaves out the stretches that two long lines share, as in minified JSON. Each part that remains gets a line of
// its own, so that the old and the new text begin in the same column.
func fold(was, is string) (string, string) {
	if max(len(was), len(is)) <= longLine {
		return was, is
	}
	var a, b strings.Builder
	keep := func(start, end int) {
		shared := was[start:end]
		if len(shared) > 2*contextBytes {
			head, tail := shared[:runeStart(shared, contextBytes)], shared[runeStart(shared, len(shared)-contextBytes):]
			switch {
			case b.Len() == 0 && start == 0:
				shared = "…" + tail
			case end == len(was) && strings.HasSuffix(is, shared):
				shared = head + "…" + tail[len(strings.TrimSuffix(tail, "\n")):]
			default:
				shared = head + "…\n…" + tail
			}
		}
		a.WriteString(shared)
		b.WriteString(shared)
	}
	edits, _ := findEdits(was, is, ",;& ") // inexact edits only fold less
	at := 0
	for _, e := range edits {
		prefix, suffix := commonEnds(e.was.of(was), e.is.of(is))
		keep(at, e.was.start+prefix)
		at = e.was.end - suffix
		a.WriteString(was[e.was.start+prefix : at])
		b.WriteString(is[e.is.start+prefix : e.is.end-suffix])
	}
	keep(at, len(was))
	return a.String(), b.String()
}

// runeStart returns the start of the character at an offset.
func runeStart(text string, at int) int {
	for at > 0 && !utf8.RuneStart(text[at]) {
		at--
	}
	return at
}
