package diagnosis

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"ringkv/hashring/base/limits"
)

// A Limit is a capacity limit that a program has reached recently.
type Limit struct {
	Node string `json:"node"` // its id; empty for the gateway that was asked
	limits.Report
}

// addLimits adds the limits that were reached, each with a Todo. They don't change the Level, which
// is about copies of keys.
func (f *Facts) addLimits(s *Status) {
	for _, n := range s.Nodes {
		for _, r := range f.NodeLimits[n.ID] {
			s.Limits = append(s.Limits, Limit{n.ID, r})
		}
	}
	for _, r := range f.GatewayLimits {
		s.Limits = append(s.Limits, Limit{"", r})
	}
	for _, l := range s.Limits {
		amount := fmt.Sprintf("%d %s", l.Value, l.What)
		if what, isMemory := strings.CutPrefix(l.What, "bytes "); isMemory {
			amount = bytes(l.Value) + " " + what
		}
		do := cmp.Or(l.Do, `see "Capacity limits" in the manual`)
		if l.Node == "" {
			do += ". `ringkv top` shows which client causes the load"
		}
		s.Todo = append(s.Todo, Todo{
			Trouble: fmt.Sprintf("%s reached the limit %s (%s) at %s", cmp.Or(l.Node, "this gateway"),
				l.Name, amount, l.Last.UTC().Format(time.TimeOnly+" UTC")),
			Do: do,
		})
	}
}
