//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// A capacityColumn is one size of ringkv, or another system at its best. It has a cell for each kind of request.
type capacityColumn struct {
	title string
	cells []*quotaLoad
}

func (l *quotaLoad) asked() string {
	if l.leaderOnly {
		return "the leader"
	}
	return "all"
}

func (l *quotaLoad) String() string {
	return fmt.Sprintf("%s: %s, %s clients ask %s", l.kind.title, l.cluster.name, number(l.clients), l.asked())
}

// details is the rate, with the figures that show whether the quota has limited it, or the machine.
func (l *quotaLoad) details() quantity {
	var rates []float64
	var unanswered float64
	for _, r := range l.rounds {
		rates, unanswered = append(rates, r.rate), unanswered+r.unanswered/float64(len(l.rounds))
	}
	percent := func(of func(round) float64) string { return count(100*median(l.rounds, of)) + " %" }
	q := withSpread(l.rate(), rates, perSecond)
	q.text += fmt.Sprintf("; %s each; quota used %s, busiest %s; machine idle %s, clients %s", micros(l.cpu()).text,
		percent(func(r round) float64 { return r.used }), percent(func(r round) float64 { return r.busiest }),
		percent(func(r round) float64 { return r.idle }), percent(func(r round) float64 { return r.generator }))
	if unanswered > 0 {
		q.text += "; **" + short(unanswered) + "/s failed or refused**"
	}
	return q
}

// writeCapacity writes the tables into a page, and the chart beside that page.
func writeCapacity(page string, columns []capacityColumn) error {
	text := capacityTable("Responses per second", columns, func(l *quotaLoad) string {
		if l.cluster.leader == nil {
			return count(l.rate())
		}
		return fmt.Sprintf("%s (%s of %d)", count(l.rate()), l.asked(), len(l.cluster.addrs))
	}) + capacityTable("The servers' CPU time for each, µs (quota used)", columns, func(l *quotaLoad) string {
		return fmt.Sprintf("%s (%.0f %%)", short(l.cpu()),
			100*median(l.rounds, func(r round) float64 { return r.used }))
	}) + fmt.Sprintf("\n%s\nMedians of %d rounds of %v.\n\n", machine(), standardCapacity.rounds, standardCapacity.each)
	if err := replacePart(page, "make scale", "capacity", text); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(filepath.Dir(page), "capacity.svg"), []byte(capacityChart(columns)), 0o644)
}

func capacityTable(title string, columns []capacityColumn, cell func(*quotaLoad) string) string {
	text := "\n| " + title + " |"
	for _, c := range columns {
		text += " " + c.title + " |"
	}
	text += "\n| --- |" + strings.Repeat(" ---: |", len(columns)) + "\n"
	for row, first := range columns[0].cells {
		text += "| " + first.kind.title + " |"
		for _, c := range columns {
			text += " " + cell(c.cells[row]) + " |"
		}
		text += "\n"
	}
	return text
}

// capacityChart draws a panel of bars for each kind of request. It is readable on light and dark pages.
func capacityChart(columns []capacityColumn) string {
	const panelWidth, top, labels, longest, step = 390, 62, 134, 180, 25
	panelHeight := 48 + step*len(columns)
	mostNodes := 0
	for _, c := range columns {
		mostNodes = max(mostNodes, len(c.cells[0].cluster.addrs))
	}
	var body strings.Builder
	for row, first := range columns[0].cells {
		most := 1.0
		for _, c := range columns {
			most = max(most, c.cells[row].rate())
		}
		fmt.Fprintf(&body, `<g transform="translate(%d %d)">
<text class="title" y="16">%s</text>
<path d="M0 24.5H%d"/>
`, row%2*panelWidth, top+row/2*panelHeight, first.kind.title, panelWidth-24)
		for i, c := range columns {
			l, y := c.cells[row], 33+i*step
			class, opacity, length := "other", 1.0, l.rate()/most*longest
			if l.cluster.leader == nil {
				class, opacity = "own", 0.45+0.55*float64(len(l.cluster.addrs))/float64(mostNodes)
			}
			fmt.Fprintf(&body, `<text y="%d">%s</text>
<rect class="%s" opacity="%.2f" x="%d" y="%d" width="%.1f" height="18" rx="2"/>
<text x="%.1f" y="%[1]d">%[9]s</text>
`, y+14, l.cluster.name, class, opacity, labels, y, length, labels+length+6, count(l.rate()))
		}
		body.WriteString("</g>\n")
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" role="img"
viewBox="0 0 %d %d" width="%[1]d" height="%[2]d">
<style>
text { font: 14px system-ui, sans-serif; fill: #1f2328 }
path { stroke: #8c959f; stroke-opacity: 0.4 }
.title { font-weight: 600 }
.heading { font-weight: 600; font-size: 17px }
.note { fill: #59636e }
.own { fill: #1a7f64 }
.other { fill: #afb8c1 }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 }
.note { fill: #9198a1 }
.own { fill: #3fb68b }
.other { fill: #6e7681 }
}
</style>
<text class="heading" y="20">Responses per second, with %.0f %% of a CPU for each server</text>
<text class="note" y="42">Consul and etcd have the better of 3 and 5 servers. Each panel has its own scale.</text>
%s</svg>
`, 2*panelWidth-20, top+(len(columns[0].cells)+1)/2*panelHeight-12, 100*quotaCores, body.String())
}
