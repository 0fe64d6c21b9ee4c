//go:build linux

package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// writeGrowth writes the growth table into a page, and the chart beside that page.
func writeGrowth(page string, columns []clusterLoads) error {
	if err := replacePart(page, "make scale", "growth", growthTable(columns)); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(filepath.Dir(page), "growth.svg"), []byte(growthChart(columns)), 0o644)
}

// twoDigits writes a load as exactly as it repeats from run to run.
func twoDigits(requests float64) string {
	if requests < 10 {
		return strconv.FormatFloat(requests, 'g', 2, 64)
	}
	return count(requests)
}

func (l nodeLoad) String() string { return twoDigits(l.busiest) + " (" + twoDigits(l.total) + ")" }

func growthTable(columns []clusterLoads) string {
	var text strings.Builder
	text.WriteString("\n| Requests at the busiest node (at all nodes) for one |")
	for _, c := range columns {
		fmt.Fprintf(&text, " %v |", c)
	}
	text.WriteString("\n| --- |" + strings.Repeat(" ---: |", len(columns)) + "\n")
	for i, op := range growthOperations {
		fmt.Fprintf(&text, "| %s |", op.name)
		for _, c := range columns {
			fmt.Fprintf(&text, " %v |", c.loads[i])
		}
		text.WriteString("\n")
	}
	return text.String() + "\n" + machine() + "\n\n"
}

// growthChart draws a line for each operation, with logarithmic axes. It is readable on light and dark pages.
func growthChart(columns []clusterLoads) string {
	const width, height, left, right, top, bottom = 720, 390, 56, 500, 66, 336
	const least, most = 0.01, 10 // the range of the vertical axis
	const lineHeight = 17
	first, last := columns[0], columns[len(columns)-1]
	x := func(c clusterLoads) float64 {
		return left + (right-left)*logFraction(float64(c.nodes), float64(first.nodes), float64(last.nodes))
	}
	y := func(requests float64) float64 { return bottom - (bottom-top)*logFraction(requests, least, most) }

	var body strings.Builder
	body.WriteString(`<text class="title" y="20">Requests at the busiest node for one operation: lower is better</text>
<text class="note" y="40">This counts requests, and is not a measured rate. Both axes are logarithmic.</text>
`)
	for _, requests := range []float64{least, 0.1, 1, most} {
		fmt.Fprintf(&body, `<path class="grid" d="M%d %.1fH%d"/>`+"\n", left, y(requests), right)
		fmt.Fprintf(&body, `<text x="%d" y="%.1f" text-anchor="end">%v</text>`+"\n", left-12, y(requests)+5, requests)
	}
	for _, c := range columns {
		fmt.Fprintf(&body, `<text x="%.1f" y="%d" text-anchor="middle">%d nodes</text>`+"\n", x(c), bottom+24, c.nodes)
		if c.inProcess {
			fmt.Fprintf(&body, `<text class="note" x="%.1f" y="%d" text-anchor="middle">in one process</text>`+"\n",
				x(c), bottom+24+lineHeight)
		}
	}

	// The lines are drawn from the highest end to the lowest, so that a label can make way for the one above it.
	var order []int
	for op := range growthOperations {
		order = append(order, op)
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(last.loads[b].busiest, last.loads[a].busiest) })
	labelY := 0.0
	for _, op := range order {
		class, label := "falls", growthOperations[op].name+": "+twoDigits(last.loads[op].busiest)
		if growthOperations[op].asksAll {
			class, label = "stays", label+", asks every node"
		}
		fmt.Fprintf(&body, `<g class="%s">`+"\n", class)
		for i, c := range columns {
			fmt.Fprintf(&body, `<circle cx="%.1f" cy="%.1f" r="3"/>`+"\n", x(c), y(c.loads[op].busiest))
			if i == 0 {
				continue
			}
			dashes := ""
			if c.inProcess {
				dashes = ` stroke-dasharray="6 4"`
			}
			fmt.Fprintf(&body, `<path d="M%.1f %.1fL%.1f %.1f"%s/>`+"\n",
				x(columns[i-1]), y(columns[i-1].loads[op].busiest), x(c), y(c.loads[op].busiest), dashes)
		}
		labelY = max(y(last.loads[op].busiest)+2, labelY+lineHeight)
		fmt.Fprintf(&body, `<text x="%d" y="%.1f">%s</text>`+"\n</g>\n", right+12, labelY, label)
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" role="img"
viewBox="0 0 %d %d" width="%[1]d" height="%d">
<style>
text { font: 14px system-ui, sans-serif; fill: #1f2328 }
.title { font-weight: 600 }
.note { fill: #59636e }
.grid { stroke: #8c959f; stroke-opacity: 0.4 }
.falls { color: #1a7f64 }
.stays { color: #bc4c00 }
g path { stroke: currentColor; stroke-width: 2 }
g circle, g text { fill: currentColor }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 }
.note { fill: #9198a1 }
.falls { color: #3fb68b }
.stays { color: #f0883e }
}
</style>
`, width, height, height) + body.String() + "</svg>\n"
}

// logFraction returns where x is on a logarithmic axis: 0 at from, and 1 at to.
func logFraction(x, from, to float64) float64 { return math.Log(x/from) / math.Log(to/from) }
