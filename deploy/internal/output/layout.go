package output

import (
	"cmp"
	"slices"
	"strings"

	"github.com/rivo/uniseg"
)

// This file fits tables to a terminal. It shortens the columns that may be shortened. If that isn't enough, the last
// columns move below their rows:
//
//	TIME                          CHANGE  SIZE  KEY                          BY
//	2026-12-24T13:02:11.4071900Z  put     12    config/p…abase/primary/host  10.0.0.7
//	    VALUE: "db1.internal"
//
// A table without a header is a plan. Nothing in it is shortened, since the user confirms what it shows.

const gap, indent = "  ", "    "

// A column says how to show the cells under a title. The zero column shows them whole and plain, as times, numbers and
// addresses need it.
type column struct {
	minWidth int  // cells may be shortened to this width; 0 if they must stay whole
	isName   bool // cells are shortened in the middle, and only after those of other columns
	isState  bool // cells are ringkv's own words, which have colours
	optional bool // a cell "-" isn't worth a line below its row
}

// columns has the rules by title, so that a column looks the same in all commands.
var columns = map[string]column{
	"KEY":            {minWidth: 20, isName: true},
	"FOLDER":         {minWidth: 20, isName: true},
	"WATCHES":        {minWidth: 20, isName: true},
	"ZONE":           {minWidth: 12, isName: true},
	"BUSIEST CLIENT": {minWidth: 24},
	"BY":             {minWidth: 20, optional: true},
	"VALUE":          {minWidth: 12, optional: true},
	"USER AGENT":     {minWidth: 20, optional: true},
	"TOKEN":          {minWidth: 12, optional: true},
	"HOLDER":         {minWidth: 9, optional: true},
	"VERSION":        {minWidth: 7, optional: true},
	"NOTE":           {optional: true},
	"STATE":          {isState: true},
	"CHANGE":         {isState: true},
}

// stateStyles has the colours of states, and of the actions in plans. All others are yellow.
var stateStyles = map[string]Style{
	"up": Green, "create": Green, "bring back": Green, "put": Green, "has the newest value": Green,
	"down": Red, "delete": Red, "expire": Red,
}

// A layout aligns the rows of one table, which may come in several batches.
type layout struct {
	screen Screen
	titles []string // nil in a plan
	widest []int    // the width of each column's widest cell so far
}

// cellsOf returns the escaped cells of a line, or nil if it has no tab, and so is no row.
func cellsOf(line string) []string {
	if !strings.Contains(line, "\t") {
		return nil
	}
	return strings.Split(escape(line), "\t")
}

func (l *layout) title(i int) string {
	if i >= len(l.titles) {
		return ""
	}
	return strings.TrimSpace(l.titles[i])
}

func (l *layout) column(i int) column {
	if l.titles == nil {
		return column{isState: i == 1}
	}
	return columns[l.title(i)]
}

// format aligns a batch of lines. The first batch gets the header. Lines that are no rows pass unchanged.
func (l *layout) format(text string) string {
	needsHeader := l.widest == nil && l.titles != nil
	l.measure(l.titles)
	for line := range strings.Lines(text) {
		l.measure(cellsOf(line))
	}
	var b strings.Builder
	widths := l.fit()
	if needsHeader && len(widths) > 0 {
		plain := layout{titles: l.titles}
		b.WriteString(l.screen.Paint(bold, plain.join(l.titles, widths)) + "\n")
	}
	for line := range strings.Lines(text) {
		switch cells := cellsOf(line); {
		case cells == nil:
			b.WriteString(line)
		case l.titles == nil:
			b.WriteString(l.planRow(cells))
		default:
			b.WriteString(l.row(cells, widths))
		}
	}
	return b.String()
}

func (l *layout) measure(cells []string) {
	for i, cell := range cells {
		if i == len(l.widest) {
			l.widest = append(l.widest, 0)
		}
		l.widest[i] = max(l.widest[i], uniseg.StringWidth(cell))
	}
}

// fit returns the widths of as many of the first columns as fit side by side.
func (l *layout) fit() (widths []int) {
	room := l.screen.Width + len(gap)
	for i, widest := range l.widest {
		least := min(widest, cmp.Or(l.column(i).minWidth, widest))
		if least+len(gap) > room {
			break
		}
		widths, room = append(widths, least), room-least-len(gap)
	}
	for _, names := range []bool{true, false} {
		for i := range widths {
			if l.column(i).isName == names {
				more := min(room, l.widest[i]-widths[i])
				widths[i], room = widths[i]+more, room-more
			}
		}
	}
	return widths
}

func (l *layout) style(i int, cell string) Style {
	if !l.column(i).isState {
		return ""
	}
	return cmp.Or(stateStyles[cell], Yellow)
}

// join returns the cells for which there are widths, side by side.
func (l *layout) join(cells []string, widths []int) string {
	line, padding := "", ""
	for i, cell := range cells[:min(len(cells), len(widths))] {
		switch {
		case uniseg.StringWidth(cell) <= widths[i]:
		case l.column(i).isName:
			cell = cutMiddle(cell, widths[i])
		default:
			cell = cutEnd(cell, widths[i])
		}
		line += padding + l.screen.Paint(l.style(i, cell), cell)
		padding = strings.Repeat(" ", max(0, widths[i]-uniseg.StringWidth(cell))) + gap
	}
	return line
}

func (l *layout) row(cells []string, widths []int) string {
	var below flow
	for i := len(widths); i < len(cells); i++ {
		if cells[i] != "-" || !l.column(i).optional {
			below.add(l.screen, l.style(i, cells[i]), l.title(i)+": "+strings.TrimLeft(cells[i], " "))
		}
	}
	return l.join(cells, widths) + below.text + "\n"
}

// planRow aligns as many cells as fit, and continues below with the others.
func (l *layout) planRow(cells []string) string {
	n := 0
	for used := 0; n < len(cells) && used+uniseg.StringWidth(cells[n]) <= l.screen.Width; n++ {
		used += l.widest[n] + len(gap)
	}
	first := l.join(cells[:n], l.widest)
	if n == 0 {
		head, rest := splitAt(cells[0], l.screen.Width)
		first, cells = head, slices.Concat([]string{rest}, cells[1:])
	}
	var below flow
	for i := n; i < len(cells); i++ {
		below.add(l.screen, l.style(i, cells[i]), cells[i])
	}
	return first + below.text + "\n"
}

// A flow is the indented lines below a row. Each begins with a newline.
type flow struct {
	text string
	room int // columns that are left in the last line
}

func (f *flow) add(s Screen, style Style, cell string) {
	if width := len(gap) + uniseg.StringWidth(cell); width <= f.room {
		f.text, f.room = f.text+gap+s.Paint(style, cell), f.room-width
		return
	}
	for _, line := range wrap(cell, s.Width-len(indent)) {
		f.text, f.room = f.text+"\n"+indent+s.Paint(style, line), s.Width-len(indent)-uniseg.StringWidth(line)
	}
}
