package diagnosis

import (
	"strings"
	"testing"

	"ringkv/gateway/core/clusterclock"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
)

func wantText(t *testing.T, s Status, level Level, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if text := s.Text(); s.State != level || strings.Count(text, part) != 1 {
			t.Errorf("the cluster is %s, want %s, and %q once in:\n%s", s.State, level, part, text)
		}
	}
}

func TestTheStatusNamesForeignNodesAndConflicts(t *testing.T) {
	f := factsOf(t, 3)
	f.View = f.View.Next(f.View.Document(), &placement.Snapshot{Members: f.View.Members(),
		Foreign: []placement.Member{{ID: "x", Cluster: "staging:1"}}})
	wantText(t, Judge(f), Well, "x belongs to another cluster, staging:1")
	f.Displaced = &membership.Conflict{Trouble: "displaced", Do: "restart"}
	wantText(t, Judge(f), Well, "displaced", "restart")
	f.Contested = &membership.Conflict{Trouble: "contested", Do: "choose"}
	wantText(t, Judge(f), Down, "No key can be read or written now", "contested", "choose")
}

func TestTheStatusNamesEachWrongClockOnce(t *testing.T) {
	f := factsOf(t, 3)
	f.WrongClocks = []clusterclock.Report{{Program: "node a", Ahead: 86400.1}, {Program: "gateway \x1b[2J", Ahead: -60},
		{Program: "node a", Ahead: 86399.9}}
	wantText(t, Judge(f), Well, "the clock of node a is 24h0m0s ahead", `the clock of gateway \x1b[2J is 1m0s behind`)
}
