package integration

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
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

// Whoever is woken by an alarm finds the line that says what to do.
func TestAlarmsLeadToALine(t *testing.T) {
	rows, text := symptoms(t), read(t, "../deploy/alerts.yaml")
	alarms := alarm.FindAllStringSubmatch(text, -1)
	if all := strings.Count(text, "- alert: "); all == 0 || len(alarms) != all {
		t.Fatalf("%d of %d alarms have a page and a line", len(alarms), all)
	}
	for _, a := range alarms {
		line := strings.Trim(a[3], "'")
		lines := []string{line}
		if of := outcomes.FindStringSubmatch(a[2]); of != nil {
			lines = nil
			for one := range strings.SplitSeq(of[1], "|") {
				lines = append(lines, strings.ReplaceAll(line, "{{ $labels.outcome }}", one))
			}
		}
		for _, line := range lines {
			if !slices.ContainsFunc(rows, func(row string) bool { return strings.Contains(row, line) }) {
				t.Errorf("%s: troubleshooting.md has no symptom %s", a[1], line)
			}
		}
	}
}

// The guide on monitoring says what each alarm means.
func TestAlarmsAreInTheManual(t *testing.T) {
	text := read(t, "../deploy/docs/monitoring.md")
	for _, a := range alarm.FindAllStringSubmatch(read(t, "../deploy/alerts.yaml"), -1) {
		if !strings.Contains(text, "`"+a[1]+"`") {
			t.Errorf("monitoring.md lacks %s", a[1])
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
