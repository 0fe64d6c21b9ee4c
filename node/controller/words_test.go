package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

// before returns a time before noon.
func before(seconds float64) time.Time {
	return noon.Add(-time.Duration(seconds * float64(time.Second)))
}

// member reads "id", with what differs from the usual behind it: "id/disk*weight@zone:replicas".
func member(t testing.TB, word string) placement.Member {
	t.Helper()
	m := placement.Member{Disk: "1", Replicas: 3,
		Weight: 1}
	number := func(s string) int {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	for _, part := range split(word) {
		switch rest := part[1:]; part[0] {
		case '/':
			m.Disk = rest
		case '*':
			m.Weight = number(rest)
		case '@':
			m.Zone = rest
		case ':':
			m.Replicas = number(rest)
		default:
			m.ID, m.Addr = part, part+".example:5000"
		}
	}
	return m
}

// split cuts word before each mark.
func split(word string) []string {
	var parts []string
	for word != "" {
		i := 1 + strings.IndexAny(word[1:], "/*@:")
		if i == 0 {
			i = len(word)
		}
		parts, word = append(parts, word[:i]), word[i:]
	}
	return parts
}

// doc returns the document at the end of a chain of generations, one for each list of nodes.
func doc(t testing.TB, lists ...string) *placement.Document {
	t.Helper()
	return docOf(t, 3, lists...)
}

func docOf(t testing.TB, replicas int, lists ...string) *placement.Document {
	t.Helper()
	var d *placement.Document
	for i, l := range lists {
		var nodes []placement.Node
		for word := range strings.FieldsSeq(l) {
			nodes = append(nodes, candidate{Member: member(t, word)}.node())
		}
		var err error
		if i == 0 {
			d, err = placement.First(nodes, replicas, "test")
		} else {
			d, err = placement.Next(d, nodes, "test")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return d
}

// candidates reads words of member, each with "+seconds" that it has passed behind it, a minute if
// there are none.
func candidates(t testing.TB, words string) []candidate {
	t.Helper()
	var out []candidate
	for word := range strings.FieldsSeq(words) {
		name, age, _ := strings.Cut(word, "+")
		seconds, err := strconv.ParseFloat(cmp.Or(age, "60"), 64)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, candidate{member(t, name), before(seconds)})
	}
	slices.SortFunc(out, func(a, b candidate) int { return strings.Compare(a.ID, b.ID) })
	return out
}

// line writes a document as "generation: id/disk*weight@zone ...".
func line(d *placement.Document) string {
	if d == nil {
		return "nothing"
	}
	words := []string{fmt.Sprintf("%d:", d.Generation)}
	for _, n := range d.Nodes {
		word := n.ID
		if n.Disk != "1" {
			word += "/" + n.Disk
		}
		if n.Weight != 1 {
			word += fmt.Sprintf("*%d", n.Weight)
		}
		if n.Zone != "" {
			word += "@" + n.Zone
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

// answers are reports in which each node of a list remembers the document behind it.
func answers(pairs ...any) map[string]*placement.Document {
	reports := map[string]*placement.Document{}
	for i := 0; i < len(pairs); i += 2 {
		for word := range strings.FieldsSeq(pairs[i].(string)) {
			d, _ := pairs[i+1].(*placement.Document)
			reports[split(word)[0]] = d
		}
	}
	return reports
}

// seen is what a controller sees if all nodes that pass remember the stored placement.
func seen(t testing.TB, stored *placement.Document, passing string) *state {
	t.Helper()
	return &state{
		now: noon, replicas: 3, stored: stored, down: map[string]time.Time{},
		present: candidates(t, passing), remembered: answers(passing, stored),
	}
}

// says reports whether a reason contains part. No reason is expected if part is empty.
func says(reason, part string) bool {
	return strings.Contains(reason, part) && (reason == "") == (part == "")
}
