//go:build linux

package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	resultsPage = "deploy/docs/benchmarks.md"
	chartFile   = "deploy/docs/bench.svg"
)

// write replaces one of the parts that the page of results has from this program, or prints it.
func (b *bench) write(part, text string) error {
	if b.try {
		fmt.Print(text)
		return nil
	}
	return replacePart(resultsPage, "make bench", part, text)
}

// replacePart puts text between the two comments that mark a command's part of the page at path.
func replacePart(path, command, part, text string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	beginning := fmt.Sprintf("<!-- %s writes the %s -->\n", command, part)
	end := fmt.Sprintf("<!-- end of what %s writes -->\n", command)
	before, rest, found := strings.Cut(string(page), beginning)
	_, after, closed := strings.Cut(rest, end)
	if !found || !closed {
		return fmt.Errorf("%s has no lines %q and %q", path, beginning, end)
	}
	fmt.Fprintln(os.Stderr, "written:", path)
	return os.WriteFile(path, []byte(before+beginning+text+end+after), 0o644)
}

// A table has one figure for each workload and system.
type table struct {
	title  string
	of     func(figures) float64 // the figure whose ratio is in brackets; nil for none
	cell   func([]figures) string
	prefix string // only workloads whose field what begins with this have a row
}

var publishedTables = []table{
	{title: "Requests a second", of: rate, cell: func(r []figures) string { return short(median(r, rate)) }},
	{title: "p50 / p99, ms", of: p99, cell: func(r []figures) string {
		return short(median(r, p50)) + " / " + short(median(r, p99))
	}},
	{title: "The servers' CPU time for a delivered change, µs", of: cpuMicros, prefix: "watch",
		cell: func(r []figures) string { return short(median(r, cpuMicros)) }},
}

// loadTable is the load generator's share of the machine. It is only printed.
var loadTable = table{title: "CPU time that the load took, %", cell: func(r []figures) string {
	return count(median(r, func(f figures) float64 { return f.load }))
}}

// tables returns publishedTables, and where they were measured.
func (b *bench) tables(results []result) (text string) {
	for _, t := range publishedTables {
		text += b.table(t, results)
	}
	return text + fmt.Sprintf("\n%s\nMedians of %d rounds of %v; %s keys of each size.\n%s\n\n", machine(),
		b.rounds, b.each, number(b.keys), aclConditions)
}

// table has the median of all rounds. In brackets is how ringkv compares.
func (b *bench) table(t table, results []result) string {
	var text strings.Builder
	fmt.Fprintf(&text, "\n| %s |", t.title)
	for _, s := range b.systems {
		fmt.Fprintf(&text, " %s |", s.name)
	}
	text.WriteString("\n| --- |" + strings.Repeat(" ---: |", len(b.systems)) + "\n")
	for _, r := range results {
		if !strings.HasPrefix(r.workload.what, t.prefix) {
			continue
		}
		fmt.Fprintf(&text, "| %s |", r.workload.name)
		own := slices.IndexFunc(r.rounds, func(f []figures) bool { return len(f) > 0 })
		for i, rounds := range r.rounds {
			switch {
			case r.failed[i]:
				text.WriteString(" failed |")
			case len(rounds) == 0:
				text.WriteString(" – |")
			case i == own || t.of == nil:
				fmt.Fprintf(&text, " %s |", t.cell(rounds))
			default:
				ratio := median(r.rounds[own], t.of) / median(rounds, t.of)
				fmt.Fprintf(&text, " %s (%.2f) |", t.cell(rounds), ratio)
			}
		}
		text.WriteString("\n")
	}
	return text.String()
}

// headlineTable has the rates of the main rows, which -headline prints.
func (b *bench) headlineTable(results []result) string {
	var columns []int
	text := "\n| Responses per second |"
	for i, s := range b.systems {
		if !s.variant || s.apart {
			columns = append(columns, i)
			text += " " + cmp.Or(s.label, s.name) + " |"
		}
	}
	text += "\n| --- |" + strings.Repeat(" ---: |", len(columns)) + "\n"
	row := func(r result) string {
		line := "| " + r.workload.name + " |"
		for _, i := range columns {
			switch {
			case r.failed[i]:
				line += " failed |"
			case len(r.rounds[i]) == 0:
				line += " – |"
			default:
				line += " " + short(median(r.rounds[i], rate)) + " |"
			}
		}
		return line + "\n"
	}
	for _, r := range results {
		if r.workload.headline {
			text += row(r)
		}
	}
	return text + fmt.Sprintf("\n%s\nMedians of %d rounds of %v.\n%s\n\n", machine(), b.rounds, b.each, aclConditions)
}

// machine says when and on what the figures were measured.
func machine() string {
	return fmt.Sprintf("%s, %d CPUs, %s/%s, %s.", time.Now().Format("January 2006"), runtime.NumCPU(),
		runtime.GOOS, runtime.GOARCH, strings.Join(versions(), ", "))
}

func rate(f figures) float64 { return f.rate }
func p50(f figures) float64  { return f.p50.Seconds() * 1000 }
func p99(f figures) float64  { return f.p99.Seconds() * 1000 }

func cpuMicros(f figures) float64 { return f.cpu.Seconds() * 1e6 }

// median of one figure. Without rounds it is 0.
func median[T figures | round | ~int64](rounds []T, of func(T) float64) float64 {
	if len(rounds) == 0 {
		return 0
	}
	var sorted []float64
	for _, f := range rounds {
		sorted = append(sorted, of(f))
	}
	slices.Sort(sorted)
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// count writes a whole number with commas.
func count(x float64) string {
	digits := strconv.FormatFloat(x, 'f', 0, 64)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// short writes a number with about three digits.
func short(x float64) string {
	if x < 100 {
		return strconv.FormatFloat(x, 'g', 3, 64)
	}
	return count(x)
}

// versions are the first lines that the programs print of themselves.
func versions() (all []string) {
	for _, program := range [][2]string{{"bin/ringkv", "-version"}, {"consul", "version"}, {"bin/etcd", "--version"}} {
		output, err := exec.Command(program[0], program[1]).CombinedOutput()
		if line, _, _ := strings.Cut(string(output), "\n"); err == nil {
			all = append(all, strings.Replace(line, " Version:", "", 1))
		}
	}
	return all
}

// chart draws bars for some workloads, all to the same scale. It is readable on light and dark
// pages.
func (b *bench) chart(results []result) string {
	const width, left, right, bar = 720, 170, 90, 30
	most := 1.0
	for _, r := range results {
		for _, i := range b.mainSystems() {
			most = max(most, median(r.rounds[i], rate))
		}
	}
	var body strings.Builder
	y := 0
	for _, r := range results {
		fmt.Fprintf(&body, `<text class="title" y="%d">%s: requests a second</text>`+"\n", y+20,
			r.workload.name)
		y += 34
		for _, i := range b.mainSystems() {
			name, value, class := b.systems[i].name, median(r.rounds[i], rate), "other"
			if strings.HasPrefix(name, "ringkv") {
				class = "own"
			}
			length := value / most * (width - left - right)
			fmt.Fprintf(&body, `<text x="%d" y="%d" text-anchor="end">%s</text>
<rect class="%s" x="%d" y="%d" width="%.1f" height="22"/>
<text x="%.1f" y="%d">%s</text>
`, left-10, y+16, name, class, left, y, length, left+length+8, y+16, count(value))
			y += bar
		}
		y += 8
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" role="img"
viewBox="0 0 %d %d" width="%[1]d" height="%d">
<style>
text { font: 14px system-ui, sans-serif; fill: #1f2328 }
.title { font-weight: 600 }
.own { fill: #1a7f64 }
.other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 }
.own { fill: #3fb68b }
.other { fill: #6e7681 }
}
</style>
`, width, y, y) + body.String() + "</svg>\n"
}
