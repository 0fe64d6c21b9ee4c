package diagnosis

import (
	"errors"
	"strings"
	"testing"

	"ringkv/gateway/monitor/slowness"
)

func TestSlowComponentsAreNamedOnce(t *testing.T) {
	found := func(kind slowness.Kind, name string, cause slowness.Cause, by string) slowness.Finding {
		return slowness.Finding{Kind: kind, Name: name, Cause: cause, Seconds: 0.304, SeenBy: []string{by}}
	}
	f := factsOf(t, 3)
	f.Slow = []slowness.Finding{
		found(slowness.Consul, "consul", slowness.Unknown, "a"), found(slowness.Gateway, "g\x1b2", slowness.CPU, "g2"),
		found(slowness.Node, "c", slowness.Network, "g1"), found(slowness.Node, "c", slowness.Network, "a"),
		found(slowness.Node, "b", slowness.Unknown, "g1"), found(slowness.Node, "b", slowness.Disk, "b"),
		found(slowness.Node, "removed", slowness.Restarts, "a"),
	}
	s := Judge(f)
	var troubles []string
	for _, todo := range s.Todo {
		troubles = append(troubles, todo.Trouble)
	}
	const want = `b has a slow disk: a commit takes 300ms
c has a slow or flapping network link (seen by a, g1)
gateway g 2 is slow, since it waits for its CPU
Consul answers slowly: a consistent read takes 300ms (seen by a)`
	if got := strings.Join(troubles, "\n"); got != want || s.State != Well || len(s.Slow) != 4 || s.Nodes[1].Reason != "disk is slow" {
		t.Errorf("the status is %s, with %v:\n%s\nwant\n%s", s.State, s.Slow, s.Text(), want)
	}
	f.Trouble = errors.New("No cluster leader")
	if s := Judge(f); strings.Contains(s.Text(), "answers slowly") {
		t.Errorf("a Consul that is down is called slow:\n%s", s.Text())
	}
}
