package output

import (
	"cmp"
	"slices"
	"strings"

	"github.com/rivo/uniseg"
)

// This file fits tables to a terminal. It shortens the columns that may be shortened. If that isn't enough, the last
// columns move below their rows. Keys stay whole, so that they can be copied. A key that is too long for its row moves
// below it, with the cells that follow:
//
//	TIME                          CHANGE  SIZE  KEY          BY        VALUE
//	2026-12-24T13:02:11.4071900Z  put     12    app/db/host  10.0.0.7  "db1.internal"
//	2026-12-24T13:02:14.1200310Z  put     2
//	    KEY: config/payments-service/production/database/pool-size  BY: 10.0.0.7
//	    VALUE: "20"
//
// A table without a header is a plan. Nothing in it is shortened, since the user confirms what it shows.

const gap, indent = "  ", "    "

// The first columns of a plan.
const (
	planKey = iota
	planAction
	planReason // for a copy or a move, it has the destination key
)

// A column says how to show the cells under a title. The zero column shows them whole and plain, as times, numbers and
// addresses need it.
type column struct {
	minWidth int  // cells may be shortened to this width; 0 if they must stay whole
	isName   bool // cells are shortened in the middle, and only after those of other columns
	isKey    bool // cells are names that users copy, and are shortened only in a compact table
	isState  bool // cells are ringkv's own words, which have colours
	isValue  bool // cells are previews, which may look the same once they are shortened
	optional bool // a cell "-" isn't worth a line below its row
	lead     int  // how many bytes of a cell come before the name in it
}

// columns has the rules by title, so that a column looks the same in all commands.
var columns = map[string]column{
	"KEY":            {minWidth: 20, isName: true, isKey: true},
	"FOLDER":         {minWidth: 20, isName: true, isKey: true},
	"WATCHES":        {minWidth: 20, isName: true, isKey: true},
	"CLIENT":         {minWidth: 15, isName: true, isKey: true},
	"ZONE":           {minWidth: 12, isName: true},
	"BUSIEST CLIENT": {minWidth: 24, lead: len("100 %  ")},
	"BY":             {minWidth: 20, optional: true},
	"VALUE":          {minWidth: 12, optional: true, isValue: true},
	"USER AGENT":     {minWidth: 12, optional: true},
	"TOKEN":          {minWidth: 12, optional: true},
	"HOLDER":         {minWidth: 9, optional: true},
	"VERSION":        {minWidth: 7, optional: true},
	"REASON":         {optional: true},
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
	screen  Screen
	titles  []string // nil in a plan
	compact bool     // keys are shortened too, so that a row takes one line
	widest  []int    // the width of each column's widest cell so far, except for keys that are below their rows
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
		return column{isKey: i == planKey, isState: i == planAction}
	}
	return columns[l.title(i)]
}

// keepsWhole reports whether a column has keys that must be neither shortened nor broken into lines.
func (l *layout) keepsWhole(i int) bool { return l.column(i).isKey && !l.compact }

// format aligns a batch of lines. The first batch gets the header. Lines that are no rows pass unchanged.
func (l *layout) format(text string) string {
	needsHeader := l.widest == nil && l.titles != nil
	lines := slices.Collect(strings.Lines(text))
	rows := make([][]string, len(lines))
	for i, line := range lines {
		rows[i] = l.quoteOuterSpaces(cellsOf(line))
	}
	l.measure(append(rows, l.titles))
	widths := l.fit()
	l.shortenColumns(rows, widths)
	var b strings.Builder
	if needsHeader && len(widths) > 0 {
		plain := layout{titles: l.titles}
		b.WriteString(l.screen.Paint(bold, plain.join(l.titles[:min(len(l.titles), len(widths))], widths)) + "\n")
	}
	for i, cells := range rows {
		switch {
		case cells == nil:
			b.WriteString(lines[i])
		case l.titles == nil:
			b.WriteString(l.planRow(cells))
		default:
			b.WriteString(l.row(cells, widths))
		}
	}
	return b.String()
}

// quoteOuterSpaces quotes the keys that begin or end with a space, which would pass for padding.
func (l *layout) quoteOuterSpaces(cells []string) []string {
	for i, cell := range cells {
		if l.column(i).isKey && strings.Trim(cell, " ") != cell {
			cells[i] = `"` + cell + `"`
		}
	}
	return cells
}

// measure widens the columns for rows. A key that doesn't fit into its row doesn't widen its column for the others.
func (l *layout) measure(rows [][]string) {
	count := 0
	for _, cells := range rows {
		count = max(count, len(cells))
	}
	free := l.screen.Width
	for i := range count {
		if i == len(l.widest) {
			l.widest = append(l.widest, uniseg.StringWidth(l.title(i)))
		}
		for _, cells := range rows {
			if i >= len(cells) {
				continue
			}
			if width := uniseg.StringWidth(cells[i]); width <= free || !l.keepsWhole(i) {
				l.widest[i] = max(l.widest[i], width)
			}
		}
		free -= l.narrowest(i) + len(gap)
	}
}

// narrowest returns the width to which a column may be shortened.
func (l *layout) narrowest(i int) int {
	if l.keepsWhole(i) || l.column(i).minWidth == 0 {
		return l.widest[i]
	}
	return min(l.widest[i], l.column(i).minWidth)
}

// fit returns the widths of as many of the first columns as fit side by side.
func (l *layout) fit() (widths []int) {
	room := l.screen.Width + len(gap)
	for i := range l.widest {
		least := l.narrowest(i)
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

// beside returns how many of a row's first cells stand side by side. The others go below them.
func (l *layout) beside(cells []string, widths []int) int {
	n := min(len(cells), len(widths))
	for i := range n {
		if l.keepsWhole(i) && uniseg.StringWidth(cells[i]) > widths[i] {
			return max(i, 1) // a key in the first column has the line to itself
		}
	}
	return n
}

// shortenColumns replaces the cells that are wider than their column.
func (l *layout) shortenColumns(rows [][]string, widths []int) {
	for i, width := range widths {
		if l.widest[i] <= width {
			continue
		}
		c := l.column(i)
		var shown [][]string
		var names []string
		for _, cells := range rows {
			if i < l.beside(cells, widths) && len(cells[i]) >= c.lead {
				shown, names = append(shown, cells), append(names, cells[i][c.lead:])
			}
		}
		for j, name := range c.shorten(names, width-c.lead) {
			shown[j][i] = shown[j][i][:c.lead] + name
		}
	}
}

func (l *layout) style(i int, cell string) Style {
	if !l.column(i).isState {
		return ""
	}
	return cmp.Or(stateStyles[cell], Yellow)
}

// join returns cells side by side, padded to widths.
func (l *layout) join(cells []string, widths []int) string {
	line, padding := "", ""
	for i, cell := range cells {
		line += padding + l.screen.Paint(l.style(i, cell), cell)
		padding = strings.Repeat(" ", max(0, widths[i]-uniseg.StringWidth(cell))) + gap
	}
	return line
}

func (l *layout) row(cells []string, widths []int) string {
	n := l.beside(cells, widths)
	var below flow
	for i := n; i < len(cells); i++ {
		labelled := l.title(i) + ": " + strings.TrimLeft(cells[i], " ")
		if l.keepsWhole(i) {
			below.addWhole(l.screen, labelled)
		} else if cells[i] != "-" || !l.column(i).optional {
			below.add(l.screen, l.style(i, cells[i]), labelled)
		}
	}
	return l.join(cells[:n], widths) + below.text + "\n"
}

// planRow aligns the key and as many other cells as fit, and continues below with the rest.
func (l *layout) planRow(cells []string) string {
	n, used := 1, max(l.widest[0], uniseg.StringWidth(cells[0]))+len(gap)
	for ; n < len(cells) && used+uniseg.StringWidth(cells[n]) <= l.screen.Width; n++ {
		used += l.widest[n] + len(gap)
	}
	var below flow
	for i := n; i < len(cells); i++ {
		if i == planReason {
			below.addWhole(l.screen, cells[i])
		} else {
			below.add(l.screen, l.style(i, cells[i]), cells[i])
		}
	}
	return l.join(cells[:n], l.widest) + below.text + "\n"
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

// addWhole is add for a key. One that is too long for a line is left to the terminal to wrap, which joins the parts
// again when they are copied.
func (f *flow) addWhole(s Screen, cell string) {
	if len(indent)+uniseg.StringWidth(cell) <= s.Width {
		f.add(s, "", cell)
		return
	}
	f.text, f.room = f.text+"\n"+indent+cell, 0
}
