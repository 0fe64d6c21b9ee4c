//go:build linux

package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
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
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	const beginning, end = "<!-- make scale writes the results -->\n", "<!-- end of what make scale writes"
	head, rest, _ := strings.Cut(string(readme), beginning)
	_, tail, _ := strings.Cut(rest, end)
	before := []byte(head + beginning + "\n" + scaleHeader + "| `fenced` | old | 1 |  |  |\n\nLong ago.\n\n" + end + tail)
	publish := func(option func(*scale)) string {
		t.Helper()
		page := filepath.Join(t.TempDir(), "README.md")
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

	want := beginning + "\n" + scaleHeader +
		"| `overload` | memory | 1 MiB |  |  |\n" +
		"| `fenced` | writes | 2,000/s (900/s to 3,000/s) | Consul: 1,000/s | 2 |\n" +
		"| `fenced` | failed requests | 0 |  |  |\n\n" +
		machine() + "\n\n" + end
	if got := publish(func(*scale) {}); got != head+want+tail {
		t.Errorf("after a whole run, the page has\n%s\nwant only this replaced:\n%s",
			strings.TrimSuffix(strings.TrimPrefix(got, head), tail), want)
	}
	if publish(func(s *scale) { s.only, s.write = "fenced", true }) != head+want+tail {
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

func TestScenariosThatDidNotRunKeepTheirRows(t *testing.T) {
	const overload, tokens, week = "| `overload` | old |\n", "| `overload-tokens` | old |\n", "| `week` | old |\n"
	fresh := map[string]string{"overload": "| `overload` | new |\n", "backup": "| `backup` | new |\n"}
	old := overload + overload + tokens + "| `removed` | old |\n" + week + "\nHere.\n\n"
	rows := fresh["overload"] + tokens + fresh["backup"] + week
	for measuredOn, footer := range map[string]string{
		"Here.":  "\nHere.\n",
		"There.": "\nHere.\nLater, `overload`, `backup`: There.\n",
	} {
		if got := mergeResults(old, fresh, measuredOn); got != rows+footer {
			t.Errorf("mergeResults() =\n%s\nwant\n%s", got, rows+footer)
		}
	}
}

func TestTheFooterNamesAScenarioOnce(t *testing.T) {
	const week = "| `week` | old |\n"
	fresh := map[string]string{"overload": "| `overload` | new |\n", "backup": "| `backup` | new |\n"}
	old := week + "\nMay.\nLater, `overload`: June.\nA remark.\nLater, `backup`, `week`: July.\n"
	want := fresh["overload"] + fresh["backup"] + week + "\nMay.\nLater, `week`: July.\nLater, `overload`, `backup`: August.\n"
	if got := mergeResults(old, fresh, "August."); got != want {
		t.Errorf("mergeResults() =\n%s\nwant\n%s", got, want)
	}
}
