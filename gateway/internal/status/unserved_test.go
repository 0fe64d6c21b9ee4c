package status

import (
	"strings"
	"testing"

	"ringkv/gateway/cluster"
)

func TestTheStatusSaysWhyNamesAreDenied(t *testing.T) {
	s := unserved{names: "the agent has a long cache"}.addTo(cluster.Status{State: cluster.Well}, noNames)
	if len(s.Todo) != 1 || !strings.Contains(s.Todo[0].Trouble, "a long cache") || s.State != cluster.Well {
		t.Errorf("the status is %+v, want the cause as the only thing to do", s)
	}
}
