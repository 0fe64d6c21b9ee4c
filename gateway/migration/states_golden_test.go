package migration_test

import (
	"flag"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
)

// This file records the responses that states_test.go gets in golden files.

var updateGolden = flag.Bool("update", false, "rewrite testdata/states*.golden")

const updateCommand = "go test ./gateway/migration -run TestEveryRequest -update"

const goldenLegend = `# The responses to each request, by class of state. To rewrite this file:
#     ` + updateCommand + `
# The files other than states.golden have only the results that it lacks.
#
# !            the response is marked, by Ringkv-Warning, Ringkv-In-Consul or a member of its body
# -omits       it lacks the key that clients saw
# -other       it shows something that clients didn't see
# -unseen      clients don't see the write
# -miswritten  after the write, clients see another value than the one of that time
# (earlier)    TIME, or the time of EXPORT, is before the last step
`

// A cell is one kind of request to one kind of program, in one class of states.
type cell struct {
	state, request string
	to             recipient
}

// cells has the sorted results that each cell has had, such as "501" or "200-omits!".
type cells map[cell][]string

func (c cells) add(at cell, result string) {
	if i, found := slices.BinarySearch(c[at], result); !found {
		c[at] = slices.Insert(c[at], i, result)
	}
}

// without returns the results that known lacks.
func (c cells) without(known cells) cells {
	rest := cells{}
	for at, results := range c {
		for _, result := range results {
			if !slices.Contains(known[at], result) {
				rest.add(at, result)
			}
		}
	}
	return rest
}

// String returns the text of a golden file: a table for each class of states, with a row for each request.
func (c cells) String() string {
	requests := map[string][]string{}
	for at := range c {
		requests[at.state] = append(requests[at.state], at.request)
	}
	var text strings.Builder
	text.WriteString(goldenLegend)
	for _, state := range slices.Sorted(maps.Keys(requests)) {
		rows := "\n== " + state + "\t| " + strings.Join(recipientNames[:], "\t| ") + "\n"
		slices.Sort(requests[state])
		for _, request := range slices.Compact(requests[state]) {
			row := request
			for to := range recipients {
				row += "\t| " + strings.Join(c[cell{state, request, to}], " ")
			}
			rows += strings.TrimSpace(row) + "\n"
		}
		table := tabwriter.NewWriter(&text, 0, 0, 1, ' ', 0)
		_, _ = table.Write([]byte(rows)) // a strings.Builder doesn't fail
		_ = table.Flush()
	}
	return text.String()
}

// readCells is the reverse of cells.String.
func readCells(t *testing.T, path string) cells {
	c, state := cells{}, ""
	for line := range strings.Lines(readText(t, path)) {
		columns := strings.Split(line, "|")
		name := strings.TrimSpace(columns[0])
		if heading, isHeading := strings.CutPrefix(name, "== "); isHeading {
			state = heading
			continue
		}
		for to, results := range columns[1:] {
			c[cell{state, name, recipient(to)}] = strings.Fields(results)
		}
	}
	return c
}

func readText(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// wantGolden compares a file with the text that it should have. With -update it rewrites the file, unless a response
// has broken the rule.
func wantGolden(t *testing.T, path, want string) {
	t.Helper()
	if *updateGolden && !t.Failed() {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got := readText(t, path)
	if got == want {
		return
	}
	gotLines, wantLines := strings.SplitAfter(got, "\n"), strings.SplitAfter(want, "\n")
	heading, i := "", 0
	for ; i < min(len(gotLines), len(wantLines))-1; i++ {
		if !slices.Equal(strings.Fields(gotLines[i]), strings.Fields(wantLines[i])) { // one cell can widen a whole column
			break
		}
		if strings.HasPrefix(gotLines[i], "== ") {
			heading = gotLines[i]
		}
	}
	t.Errorf("%s:%d is the first line that differs from the responses:\n%sfile: %stest: %s"+
		"If the change is intended, run %s, and review the diff", path, i+1, heading, gotLines[i], wantLines[i], updateCommand)
}
