package slowness

import (
	"strings"
	"testing"
	"time"
)

// describe returns the names and causes of findings, such as "n1 disk, consul unknown".
func describe(findings []Finding) string {
	var named []string
	for _, f := range findings {
		named = append(named, f.Name+" "+string(f.Cause))
	}
	return strings.Join(named, ", ")
}

// TestWhoIsNamed merges what five programs find, so one program's mistake can hide there. Each row here has the facts of
// a single program, and depends on a single rule.
func TestWhatOneProgramConcludes(t *testing.T) {
	gateway, node := component{Gateway, "g"}, component{Node, "n0"}
	// nodes returns the peers n1, n2 and so on, which respond and send vitals.
	nodes := func(peers ...peer) []peer {
		for i := range peers {
			peers[i].id, peers[i].responds, peers[i].tells = []string{"n1", "n2", "n3"}[i], true, true
		}
		return peers
	}
	three := func(p peer) []peer { return nodes(p, p, p) }
	var healthy peer
	oneOfThree := func(p peer) []peer { return nodes(p, healthy, healthy) }
	slowDisk, busy := vitals{Commit: 100 * ms}, vitals{Wait: busyWait}
	late, flaps := vitals{Late: window}, vitals{Outages: flapping}
	down, old := peer{id: "down", tells: true}, peer{id: "old", responds: true}

	for _, tt := range []struct {
		name  string
		facts facts
		want  string
	}{
		{"a node without peers, with a slow disk", facts{self: node, vitals: slowDisk}, ""},
		{"a node without peers, which waits for its CPU", facts{self: node, vitals: vitals{Stall: 750 * ms}}, ""},
		{"a gateway has no disk to compare with", facts{self: gateway, peers: nodes(peer{vitals: slowDisk})}, ""},
		{"two slow disks of three", facts{self: node, vitals: slowDisk, peers: nodes(peer{vitals: slowDisk}, healthy)},
			"n0 disk, n1 disk"},
		{"equal disks beside a node that is down",
			facts{self: node, vitals: slowDisk, peers: append(nodes(peer{vitals: slowDisk}), down)}, ""},
		{"equal disks beside an old node",
			facts{self: node, vitals: slowDisk, peers: append(nodes(peer{vitals: slowDisk}), old)}, ""},
		{"the last vitals of a node that is down",
			facts{self: gateway, peers: append(nodes(healthy, healthy), peer{id: "down", tells: true, vitals: slowDisk})}, ""},
		{"a node waits for its CPU", facts{self: gateway, peers: oneOfThree(peer{vitals: vitals{Stall: 300 * ms}})}, "n1 cpu"},
		{"a node waits for its CPU in a rebalance",
			facts{self: gateway, peers: oneOfThree(peer{vitals: vitals{Stall: 300 * ms, Copying: true}})}, ""},

		{"own links are late", facts{self: gateway, vitals: late, peers: three(healthy)}, "g network"},
		{"the only link is late", facts{self: gateway, vitals: late, peers: nodes(peer{latePings: window})}, ""},
		{"all links are late", facts{self: gateway, vitals: late, peers: three(peer{latePings: window, vitals: late})}, ""},
		{"own links are late on a busy machine",
			facts{self: gateway, vitals: vitals{Late: window, Wait: busyWait}, peers: three(healthy)}, ""},
		{"own links to busy nodes are late", facts{self: gateway, vitals: late, peers: three(peer{vitals: busy})}, ""},
		{"own links flap", facts{self: gateway, vitals: flaps, peers: three(healthy)}, "g network"},
		{"all links flap", facts{self: gateway, vitals: flaps, peers: three(peer{vitals: flaps})}, ""},
		{"own links flap as nodes pause", facts{self: gateway, vitals: flaps, peers: three(peer{vitals: vitals{Pauses: 1}})}, ""},
		{"own links flap as nodes restart", facts{self: gateway, vitals: flaps, peers: three(peer{restarted: true})}, ""},

		{"one of two nodes is late", facts{self: gateway, peers: nodes(peer{latePings: window}, healthy)}, "n1 network"},
		{"the last node that responds is late", facts{self: gateway, peers: append(nodes(peer{latePings: window}), down)}, ""},
		{"one of three busy nodes is late",
			facts{self: gateway, peers: nodes(peer{latePings: window, vitals: busy}, peer{vitals: busy}, peer{vitals: busy})}, ""},
		{"a node is sometimes late", facts{self: gateway, peers: oneOfThree(peer{latePings: lasting})}, ""},
		{"a node is sometimes late, and confirms it",
			facts{self: gateway, peers: oneOfThree(peer{latePings: lasting, vitals: late})}, "n1 network"},
		{"a node is sometimes late in a rebalance",
			facts{self: gateway, peers: oneOfThree(peer{latePings: lasting, vitals: vitals{Late: window, Copying: true}})}, ""},
		{"a late node has short stalls",
			facts{self: gateway, peers: oneOfThree(peer{latePings: window, vitals: vitals{Stall: someStall}})}, "n1 cpu"},
		{"a late node has paused once",
			facts{self: gateway, peers: oneOfThree(peer{latePings: window, vitals: vitals{Pauses: 1}})}, "n1 network"},
		{"a node has a few more outages than the others",
			facts{self: gateway, peers: nodes(peer{outages: 3}, peer{outages: 1}, peer{outages: 1})}, ""},
		{"requests are late in a rebalance",
			facts{self: gateway, peers: oneOfThree(peer{lateRequests: window, vitals: vitals{Copying: true}})}, ""},

		{"a slow disk hides no slow Consul", facts{self: node, vitals: slowDisk, peers: three(healthy), lookup: time.Second},
			"n0 disk, consul unknown"},
		{"lookups stall", facts{self: gateway, lookupStalls: consulFlaps, stalledLookup: time.Second}, "consul unknown"},
		{"lookups stall, and own links had an outage",
			facts{self: gateway, vitals: vitals{Outages: 1}, lookupStalls: consulFlaps, stalledLookup: time.Second}, ""},
		{"lookups stall, and the program has paused",
			facts{self: gateway, vitals: vitals{Pauses: 1}, lookupStalls: consulFlaps, stalledLookup: time.Second}, ""},
	} {
		if got := describe(judge(tt.facts)); got != tt.want {
			t.Errorf("%s: the findings are %q, want %q", tt.name, got, tt.want)
		}
	}
}
