// Package kvtest is a differential test of ringkv's Consul-compatible API against a real Consul.
// Both get the same requests, those of requests.txt, and must respond alike. It is not for a
// cluster in use: it deletes all keys of both.
//
// Where versions of Consul differ, ringkv follows 1.22.3. Those answers are compared with a recording in testdata.
//
// Both are in the datacenter dc1. ringkv takes values up to 1 MiB, and Consul has a data directory:
// with -dev it would answer in another form.
//
// Start reading at Run, then at requests.txt.
package kvtest

import (
	_ "embed"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

//go:embed requests.txt
var requests string

// A block is requests that follow each other, on a store without keys.
type block struct {
	name string
	rows []row
}

// A row is one request.
type row struct {
	line    string // the row as written in the table
	method  string
	target  string // path and query, as they are sent
	body    string
	header  [2]string
	differs *difference // nil where both answer alike
}

// A difference is how ringkv answers otherwise on purpose.
type difference struct {
	status int
	body   string // a substring of the expected body
	why    string
}

var (
	rowForm        = regexp.MustCompile(`^([A-Z]+) (.*?)(?: < (.*?))?(?: \| ([\w-]+): (.*))?$`)
	differenceForm = regexp.MustCompile(`^  (\d+) "(.*)" (.+)$`)
)

func parse(t *testing.T, table string) (blocks []block) {
	table = strings.ReplaceAll(table, "\n    ", "") // join continuation lines
	for line := range strings.SplitSeq(table, "\n") {
		b := len(blocks) - 1
		switch {
		case line == "", line[0] == '#':
		case strings.HasPrefix(line, "== "):
			blocks = append(blocks, block{name: line[3:]})
		case line[0] == ' ':
			m := differenceForm.FindStringSubmatch(line)
			if m == nil {
				t.Fatalf("%s\nin requests.txt: want a status, a text in quotes, and why", line)
			}
			status, _ := strconv.Atoi(m[1]) // the pattern matches only digits
			blocks[b].rows[len(blocks[b].rows)-1].differs = &difference{status, m[2], m[3]}
		default:
			m := rowForm.FindStringSubmatch(line)
			if m == nil {
				t.Fatalf("%s\nin requests.txt: want a method and a path", line)
			}
			r := row{line: line, method: m[1], target: m[2], body: m[3],
				header: [2]string{m[4], m[5]}}
			if !strings.HasPrefix(r.target, "/") {
				r.target = "/v1/kv/" + r.target
			}
			if text, err := strconv.Unquote(r.body); err == nil {
				r.body = text
			}
			blocks[b].rows = append(blocks[b].rows, r)
		}
	}
	return blocks
}

var (
	repeated = regexp.MustCompile(`\$\((.+?)\*(\d+)\)`)
	indexOf  = regexp.MustCompile(`\$(\w+)`)
)

// expand replaces $(x*3) by xxx, and $a by the index of key a.
func expand(s string, indexes map[string]uint64) string {
	s = repeated.ReplaceAllStringFunc(s, func(form string) string {
		m := repeated.FindStringSubmatch(form)
		n, _ := strconv.Atoi(m[2]) // the pattern matches only digits
		return strings.Repeat(m[1], n)
	})
	return indexOf.ReplaceAllStringFunc(s, func(form string) string {
		return fmt.Sprint(indexes[form[1:]])
	})
}
