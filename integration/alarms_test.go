package integration

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

var (
	alarm = regexp.MustCompile(`(?s)- alert: (\w+)(.+?)
 +page: deploy/docs/troubleshooting.md
 +line: (.+?)\n`)
	outcomes = regexp.MustCompile(`outcome=~"(.+?)"`)
	outcome  = regexp.MustCompile(`= &Outcome\{(\d+), "(\w+)"`)
	symptom  = regexp.MustCompile(`(?m)^(?:## (.+)|- \*\*(.+?)\*\*|\|(.+?)\|)`)
	quoted   = regexp.MustCompile(`"([^"…]+).*?"`)
	joined   = regexp.MustCompile(`" \+\s+"`)
)

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// symptoms returns what troubleshooting.md has an answer for: its headings, the
// bold beginnings of its list items, and the first column of its tables.
func symptoms(t *testing.T) []string {
	t.Helper()
	var found []string
	for _, match := range symptom.FindAllStringSubmatch(read(t, "../deploy/docs/troubleshooting.md"), -1) {
		found = append(found, match[1]+match[2]+match[3])
	}
	if len(found) == 0 {
		t.Fatal("troubleshooting.md has no symptoms")
	}
	return found
}

// linesOf returns the texts that the annotation "line" can have, given a match of alarm.
func linesOf(match []string) []string {
	line := strings.Trim(match[3], "'")
	of := outcomes.FindStringSubmatch(match[2])
	if of == nil {
		return []string{line}
	}
	var lines []string
	for one := range strings.SplitSeq(of[1], "|") {
		lines = append(lines, strings.ReplaceAll(line, "{{ $labels.outcome }}", one))
	}
	return lines
}

// Whoever is woken by an alarm finds the line that says what to do.
func TestAlarmsLeadToALine(t *testing.T) {
	rows, text := symptoms(t), read(t, "../deploy/alerts.yaml")
	alarms := alarm.FindAllStringSubmatch(text, -1)
	if all := strings.Count(text, "- alert: "); all == 0 || len(alarms) != all {
		t.Fatalf("%d of %d alarms have a page and a line", len(alarms), all)
	}
	for _, a := range alarms {
		for _, line := range linesOf(a) {
			if !slices.ContainsFunc(rows, func(row string) bool { return strings.Contains(row, line) }) {
				t.Errorf("%s: troubleshooting.md has no symptom %s", a[1], line)
			}
		}
	}
}

// A search for an alarm's name finds the same procedure as a search for its line.
func TestAlarmsAreInTheManual(t *testing.T) {
	sections := strings.Split(read(t, "../deploy/docs/troubleshooting.md"), "\n## ")
	for _, a := range alarm.FindAllStringSubmatch(read(t, "../deploy/alerts.yaml"), -1) {
		i := slices.IndexFunc(sections, func(section string) bool { return strings.Contains(section, "`"+a[1]+"`") })
		if i < 0 {
			t.Errorf("troubleshooting.md doesn't name %s", a[1])
			continue
		}
		for _, line := range linesOf(a) {
			if !strings.Contains(sections[i], line) {
				t.Errorf("troubleshooting.md names %s in a section without its line %s", a[1], line)
			}
		}
	}
}

// Whoever sees an error finds the line that says what to do. What a client can change by itself is
// in the reference's table.
func TestErrorsLeadToALine(t *testing.T) {
	operators := strings.Join(symptoms(t), "\n")
	clients := read(t, "../deploy/docs/reference-errors.md")
	found := outcome.FindAllStringSubmatch(read(t, "../gateway/httpapi/errors.go"), -1)
	if len(found) < 20 {
		t.Fatalf("found the errors %v, want more", found)
	}
	for _, o := range found {
		status, name := o[1], "`"+o[2]+"`"
		table := clients
		if status[0] == '5' && status != "501" && status != "505" {
			table = operators
		}
		if status >= "400" && !strings.Contains(table, name) {
			t.Errorf("no table has %s %s", status, name)
		}
	}
}

// The texts that the symptoms quote are those that the programs print.
func TestQuotedErrorsExist(t *testing.T) {
	tier.CI(t)
	_, source := files(t)
	source = joined.ReplaceAllString(source, "")
	for _, row := range symptoms(t) {
		for _, text := range quoted.FindAllStringSubmatch(row, -1) {
			if !strings.Contains(source, strings.TrimSpace(text[1])) {
				t.Errorf("no program says %q", text[1])
			}
		}
	}
}
