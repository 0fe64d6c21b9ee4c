package status

import (
	"strings"
	"testing"

	"ringkv/gateway/monitor/diagnosis"
)

func TestTheStatusSaysWhyNamesAreDenied(t *testing.T) {
	s := unserved{names: "the agent has a long cache"}.addTo(diagnosis.Status{State: diagnosis.Well}, noNames)
	if len(s.Todo) != 1 || !strings.Contains(s.Todo[0].Trouble, "a long cache") || s.State != diagnosis.Well {
		t.Errorf("the status is %+v, want the cause as the only thing to do", s)
	}
}
