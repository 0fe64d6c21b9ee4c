package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rivo/uniseg"
)

// This file shortens the cells of a column so that different names still look different. Names that the usual cut
// would make equal keep their end, and the places where they differ:
//
//	hosts/eu-west-1/web-07.prod.example.com/config/pool-size    …1/web-07.prod…pool-size
//	hosts/eu-west-1/web-08.prod.example.com/config/pool-size    …1/web-08.prod…pool-size

// shorten returns the cells of the column, each in at most width columns of the screen.
func (c column) shorten(cells []string, width int) []string {
	short := make([]string, len(cells))
	alike := map[string][]string{} // the different cells that each cut stands for
	for i, cell := range cells {
		switch {
		case uniseg.StringWidth(cell) <= width:
			short[i] = cell
		case c.isName:
			short[i] = cutMiddle(cell, width)
		default:
			short[i] = cutEnd(cell, width)
		}
		if !slices.Contains(alike[short[i]], cell) {
			alike[short[i]] = append(alike[short[i]], cell)
		}
	}
	if c.isValue {
		return short
	}
	standsFor := map[string]string{}
	for i, cell := range cells {
		if others := alike[short[i]]; len(others) > 1 {
			short[i] = excerpt(cell, others, width)
		}
		// Names may differ in more places than fit. A number then tells them apart.
		for n, text := 2, short[i]; standsFor[short[i]] != "" && standsFor[short[i]] != cell; n++ {
			number := fmt.Sprintf(" #%d", n)
			short[i] = cutEnd(strings.TrimSuffix(text, "…"), width-len(number)) + number
		}
		standsFor[short[i]] = cell
	}
	return short
}

// excerpt shortens name to its end, and to what surrounds its first difference from each other name in group.
// The group includes name itself, which marks the end.
func excerpt(name string, group []string, width int) string {
	chars := characters(name)
	var marks []int
	for _, other := range group {
		i := 0
		for found := true; found && i < len(chars); i++ {
			other, found = strings.CutPrefix(other, chars[i])
		}
		if !slices.Contains(marks, i-1) {
			marks = append(marks, i-1)
		}
	}
	text := ""
	for radius := width; radius >= 0; radius-- {
		text = keepAround(chars, marks, radius)
		if uniseg.StringWidth(text) <= width {
			return text
		}
	}
	return cutEnd(text, width)
}

// characters splits text into what a terminal shows as one character each.
func characters(text string) (chars []string) {
	for clusters := uniseg.NewGraphemes(text); clusters.Next(); {
		chars = append(chars, clusters.Str())
	}
	return chars
}

// keepAround joins the characters that are within radius of a mark, and writes "…" for each run of the others.
func keepAround(chars []string, marks []int, radius int) string {
	var b strings.Builder
	keptLast := true
	for i, char := range chars {
		keep := slices.ContainsFunc(marks, func(mark int) bool { return mark-radius <= i && i <= mark+radius })
		if keep {
			b.WriteString(char)
		} else if keptLast {
			b.WriteString("…")
		}
		keptLast = keep
	}
	return b.String()
}
