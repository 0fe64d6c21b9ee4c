//go:build linux

package main

import (
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func loadWithRates(rates ...float64) *quotaLoad {
	l := new(quotaLoad)
	for _, rate := range rates {
		l.rounds = append(l.rounds, round{rate: rate})
	}
	return l
}

func TestARoundIsTheDifferenceOfTwoReadings(t *testing.T) {
	const ms = time.Millisecond
	before := reading{time.Unix(0, 0), 50, 1, []time.Duration{10 * ms, 20 * ms}, 100 * ms, 500 * ms, 2}
	after := reading{time.Unix(2, 0), 1050, 7, []time.Duration{100 * ms, 200 * ms}, 500 * ms, 1500 * ms, 2}
	l := quotaLoad{rounds: []round{after.since(before)}}
	want := "500/s; 270 µs each; quota used 75 %, busiest 100 %; machine idle 25 %, clients 10 %; " +
		"**3/s failed or refused**"
	if got := l.details().text; got != want {
		t.Errorf("details() = %s, want %s", got, want)
	}
}

func TestOnlyWaysThatAreFarBehindAreDropped(t *testing.T) {
	loads := []*quotaLoad{loadWithRates(100, 100), loadWithRates(10, 80), loadWithRates(10), loadWithRates(60, 60)}
	if got := contenders(loads); !slices.Equal(got, loads[:3]) {
		t.Errorf("%d ways go on, want the first three", len(got))
	}
}

func TestAWrongAnswerEndsALoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := folders(repeatedFolders, 5)
		q := &quotaCluster{layout: l, unlisted: l.unlisted()}
		entry := `{"Key":"PATH","Value":"` + encodedValue + `"}`
		right := map[string]string{"put": "true", "get": entry, "list": strings.Repeat(entry, 5)}
		for _, kind := range capacityKinds {
			good := right[kind.operation]
			for _, body := range []string{good, "false", entry + entry,
				strings.ReplaceAll(good, "PATH", "other"), strings.ReplaceAll(good, encodedValue, "")} {
				counted := new(tally)
				if err := kind.send(q, func(_, path, _ string) (a answer, err error) {
					_, err = io.WriteString(&a, strings.ReplaceAll(body, "PATH", path))
					return a, err
				}); err != nil {
					counted.failed(t.Context(), err)
				}
				if _, _, err := counted.counts(); (err == nil) != (body == good) {
					t.Errorf("%s, answered by %s: %v", kind, body, err)
				}
			}
		}
	})
}

func TestARepeatedPrefixIsNoFirstList(t *testing.T) {
	l := folders(3, 5)
	q, seen := &quotaCluster{layout: l, unlisted: l.unlisted()}, map[string]bool{}
	for isRepeated := false; !isRepeated; {
		prefix := q.nextUnlisted()
		isRepeated, seen[prefix] = seen[prefix], true
		if err := q.checkListsWereFirst(); (err != nil) != isRepeated {
			t.Fatalf("after %d prefixes, of which the last is repeated: %v, got %v", q.listed.Load(), isRepeated, err)
		}
	}
}

func TestCapacityAloneWritesItsTableAndChart(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	dir, before := t.TempDir(), read("../../"+resultsPage)
	page := filepath.Join(dir, "benchmarks.md")
	if err := os.WriteFile(page, []byte(before), 0o600); err != nil {
		t.Fatal(err)
	}
	s := &scale{only: "capacity", write: true, programs: defaultPrograms, huge: defaultHuge,
		capacityOptions: standardCapacity}
	for i, servers := range []int{3, 6, 12, 3} {
		q := &quotaCluster{name: fmt.Sprintf("ringkv, %d nodes", servers),
			deployment: &deployment{addrs: make([]string, servers)}}
		if i == 3 {
			q.name, q.leader = "Consul, 3 servers", func(context.Context) (string, error) { return "", nil }
		}
		column := capacityColumn{title: q.name}
		for _, kind := range capacityKinds {
			l := loadWithRates(1, 1000*float64(servers), 1e6)
			l.cluster, l.kind, l.leaderOnly = q, kind, q.leader != nil
			column.cells = append(column.cells, l)
		}
		s.capacityColumns = append(s.capacityColumns, column)
	}
	if err := s.publish(page); err != nil {
		t.Fatal(err)
	}
	if row := "| PUT | 3,000 | 6,000 | 12,000 | 3,000 (the leader of 3) |\n"; !strings.Contains(read(page), row) {
		t.Errorf("the page lacks %q", row)
	}
	head, rest, _ := strings.Cut(before, "<!-- make scale writes the capacity")
	_, tail, _ := strings.Cut(rest, "<!-- end of what make scale writes")
	if !strings.HasPrefix(read(page), head) || !strings.HasSuffix(read(page), tail) {
		t.Error("the results of the other scenarios have changed")
	}
	var chart struct {
		Bars []struct {
			Class string  `xml:"class,attr"`
			Width float64 `xml:"width,attr"`
		} `xml:"g>rect"`
	}
	svg := read(filepath.Join(dir, "capacity.svg"))
	if err := xml.Unmarshal([]byte(svg), &chart); err != nil || len(chart.Bars) != 16 ||
		fmt.Sprint(chart.Bars[:4]) != "[{own 45} {own 90} {own 180} {other 45}]" {
		t.Errorf("chart (%v):\n%s\nwant a bar for each cell, as long as its rate", err, svg)
	}
}
