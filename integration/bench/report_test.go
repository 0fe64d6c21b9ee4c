//go:build linux

package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
)

func TestTablesHaveMediansAndRatios(t *testing.T) {
	b := &bench{systems: []system{{name: "ringkv"}, {name: "etcd"}, {name: "other"}}}
	of := func(rates ...float64) (rounds []figures) {
		for _, r := range rates {
			rounds = append(rounds, figures{r, time.Millisecond, 12345 * time.Microsecond, 7, 0})
		}
		return rounds
	}
	results := []result{{workloads[0], [][]figures{of(9000, 1, 12000), of(4500), nil}, nil}}
	text := b.tables(results)
	for _, row := range []string{
		"| PUT 100 B, 64 clients | 9,000 | 4,500 (2.00) | – |",
		"| PUT 100 B, 64 clients | 1 / 12.3 | 1 / 12.3 (1.00) | – |",
	} {
		if !strings.Contains(text, row) {
			t.Errorf("tables:\n%s\nwant the row %s", text, row)
		}
	}
	if svg := b.chart(results); strings.Count(svg, "<rect") != 3 {
		t.Errorf("chart:\n%s\nwant three bars", svg)
	}
}

func TestFailedRequestsAreAnError(t *testing.T) {
	f, err := parse([]byte("Running 1s test\n"+
		`{"requests":500,"micros":2000000,"p50":5,"p99":9,"failed":0}`+"\n"), time.Second)
	want := figures{250, 5 * time.Microsecond, 9 * time.Microsecond, 0, 2 * time.Millisecond}
	if err != nil || f != want {
		t.Errorf("parse() = %v, %v, want %v", f, err, want)
	}
	failed := `{"requests":500,"micros":2000000,"p50":5,"p99":9,"failed":1}`
	if _, err := parse([]byte(failed), 0); err == nil {
		t.Error("parse() of a run with a failed request = nil, want an error")
	}
}

func TestHeadlineHasOnlyItsRowsAndColumns(t *testing.T) {
	b := &bench{systems: []system{{name: "ringkv"}, {name: "ringkv /kv/", variant: true},
		{name: "etcd"}}}
	rounds := [][]figures{{{rate: 1000}}, {{rate: 2000}}, nil}
	text := b.headlineTable([]result{{workloads[0], rounds, map[int]bool{2: true}},
		{workloads[2], rounds, nil}})
	want := "| ringkv | etcd |\n| --- | ---: | ---: |\n| PUT 100 B, 64 clients | 1,000 | failed |\n\n"
	if !strings.Contains(text, want) {
		t.Errorf("headlineTable():\n%s\nwant\n%s", text, want)
	}
}

func TestHeadlineHasBothSetupsOfEtcd(t *testing.T) {
	b := &bench{systems: []system{{name: "ringkv"}, {name: "Consul KV", label: "leader"}, {name: "etcd", grpc: true},
		{grpc: true, apart: true, variant: true}}}
	text := b.headlineTable([]result{{workload{name: "stream", what: "watch-stream", headline: true}, [][]figures{
		{{rate: 1, cpu: 10 * time.Microsecond}}, nil, {{rate: 2.25, cpu: 20 * time.Microsecond}}, {{rate: 3}}}, nil}})
	if !strings.Contains(text, "| stream | 1 | – | 2.25 | 3 |") || !strings.Contains(text, "| leader |") {
		t.Errorf("headlineTable():\n%s\nwant labels, and the rates of both setups", text)
	}
}

func TestOnlyAWholeRunOrWritePublishesTheResultsOfScale(t *testing.T) {
	tier.CI(t)
	part := func(scenario, rows, build string) string {
		return "<!-- make scale writes the results of " + scenario + " -->\n\n" + resultsHeader + rows + "\n" +
			build + "\n\n<!-- end of what make scale writes -->\n"
	}
	const oldRow, oldBuild = "| old | 1 |  |  |\n", "Long ago."
	// week doesn't run, so it keeps its rows and its build.
	week := part("week", oldRow, oldBuild)
	before := []byte(part("overload", oldRow, oldBuild) + week + part("fenced", oldRow, oldBuild))
	publish := func(option func(*scale)) string {
		t.Helper()
		page := filepath.Join(t.TempDir(), "benchmarks.md")
		if err := os.WriteFile(page, before, 0o600); err != nil {
			t.Fatal(err)
		}
		s := &scale{out: io.Discard, programs: defaultPrograms, huge: defaultHuge,
			rows: map[string]string{}, capacityOptions: standardCapacity}
		option(s)
		s.scenario = "fenced"
		s.compare("writes", medianRate([]figures{{rate: 3000}, {rate: 900}, {rate: 2000}}),
			"Consul", medianRate([]figures{{rate: 1000}}))
		s.note("failed requests", "0")
		s.scenario = "single"
		s.note("GET", "1/s")
		s.scenario = "overload"
		s.note("GET", "1/s")
		s.summary("memory", "1 MiB")
		if err := s.publish(page); err != nil {
			t.Fatal(err)
		}
		after, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		return string(after)
	}

	fencedRows := "| writes | 2,000/s (900/s to 3,000/s) | Consul: 1,000/s | 2 |\n| failed requests | 0 |  |  |\n"
	want := part("overload", "| memory | 1 MiB |  |  |\n", machine()) + week + part("fenced", fencedRows, machine())
	if got := publish(func(*scale) {}); got != want {
		t.Errorf("after a whole run, the page is\n%s\nwant\n%s", got, want)
	}
	if publish(func(s *scale) { s.only, s.write = "fenced", true }) != want {
		t.Error("a run with -only and -write hasn't written its rows")
	}
	for name, option := range map[string]func(*scale){
		"-try":      func(s *scale) { s.try = true },
		"-only":     func(s *scale) { s.only = "fenced" },
		"-kinds":    func(s *scale) { s.kinds = "get" },
		"-during":   func(s *scale) { s.during = "join" },
		"-against":  func(s *scale) { s.against = "other" },
		"-programs": func(s *scale) { s.programs = "other" },
		"-sizes":    func(s *scale) { s.sizes = "3" },
		"-keys":     func(s *scale) { s.keys = 1000 },
		"-huge":     func(s *scale) { s.huge = 1000 },
	} {
		if publish(option) != string(before) {
			t.Errorf("a run with %s has changed the page", name)
		}
	}
}

// A run would otherwise notice a missing part only at its end, up to an hour later.
func TestThePageHasAPartForEachPublishedTable(t *testing.T) {
	tier.CI(t)
	text, err := os.ReadFile("../../" + resultsPage)
	if err != nil {
		t.Fatal(err)
	}
	page := filepath.Join(t.TempDir(), "benchmarks.md")
	if err := os.WriteFile(page, text, 0o600); err != nil {
		t.Fatal(err)
	}
	s := &scale{programs: defaultPrograms, huge: defaultHuge, capacityOptions: standardCapacity,
		zonesTable: "zones\n", slowServerTable: "slow server\n", rows: map[string]string{}}
	for _, scenario := range append([]string{"overload", "overload-tokens", "large-vault"}, published...) {
		s.rows[scenario] = tableRow("new", "1", "", "")
	}
	if err := s.publish(page); err != nil {
		t.Error(err)
	}
	for _, part := range []string{"tables", "clusters"} {
		if err := replacePart(page, "make bench", part, ""); err != nil {
			t.Error(err)
		}
	}
}
