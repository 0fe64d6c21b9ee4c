//go:build linux

package main

import (
	"strings"
	"testing"
	"time"
)

func TestTablesHaveMediansAndRatios(t *testing.T) {
	b := &bench{systems: []system{{name: "ringkv"}, {name: "etcd"}, {name: "other"}}}
	of := func(rates ...float64) (rounds []figures) {
		for _, r := range rates {
			rounds = append(rounds, figures{r, time.Millisecond, 12345 * time.Microsecond, 7})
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
	f, err := parse([]byte("Running 1s test\n" +
		`{"requests":500,"micros":2000000,"p50":5,"p99":9,"failed":0}` + "\n"))
	if want := (figures{250, 5 * time.Microsecond, 9 * time.Microsecond, 0}); err != nil || f != want {
		t.Errorf("parse() = %v, %v, want %v", f, err, want)
	}
	failed := `{"requests":500,"micros":2000000,"p50":5,"p99":9,"failed":1}`
	if _, err := parse([]byte(failed)); err == nil {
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
