// Package placementtest makes placements for tests.
package placementtest

import (
	"strings"
	"testing"

	"ringkv/hashring/placement"
)

// Nodes returns nodes of weight 1 with these ids.
func Nodes(ids string) (nodes []placement.Node) {
	for id := range strings.FieldsSeq(ids) {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1})
	}
	return nodes
}

// Chain returns the document at the end of a chain of generations. Each list has ids of nodes.
func Chain(t testing.TB, replicas int, lists ...string) *placement.Document {
	t.Helper()
	d, err := placement.First(Nodes(lists[0]), replicas, "first")
	for _, ids := range lists[1:] {
		if err == nil {
			d, err = placement.Next(d, Nodes(ids), "next")
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// NewView joins doc and snap. The error says what is wrong with doc.
func NewView(doc *placement.Document, snap *placement.Snapshot) (*placement.View, error) {
	if err := doc.Validate(); err != nil {
		return nil, err
	}
	return (*placement.View)(nil).Next(doc, snap), nil
}
