package diagnosis

import (
	"strings"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

func TestTheStatusSaysWhatARaiseWaitsFor(t *testing.T) {
	const all = "a:0 b:0 c:0 d:0 e:0"
	at60 := of("abcde", func(c *wire.Condition) { c.Room = placement.Room{Used: 60 << 30, Free: 39 << 30} })
	for _, tt := range []struct {
		scene
		flags []int
		level Level
		says  string
	}{
		{scene{running: all}, []int{3, 3, 3, 3, 3}, Well, ""},
		{scene{running: all}, []int{5, 5, 5, 3, 3}, Well, "3 to 5 replicas waits for d, e, whose -replicas is still 3"},
		{scene{running: all}, []int{15, 3, 3, 3, 3}, Well, "To keep three copies, restart a with -replicas 3"},
		{scene{running: all}, []int{6, 6, 6, 6, 6}, Well, "waits for more nodes: the cluster has 5"},
		{scene{running: "a:0 b:0 c:0 d:0"}, []int{5, 5, 5, 5}, Short, "waits for e to pass the health checks"},
		{scene{running: all, condition: at60}, []int{5, 5, 5, 5, 5}, Well, "waits for room: a lacks"},
		{scene{running: all}, []int{5, 5, 5, 5, 5}, Well, "waits for a to finish the rebalance"},
	} {
		tt.generations = []string{"a b c d e"}
		tt.facts = func(_ *Facts, snap *placement.Snapshot) {
			for i, flag := range tt.flags {
				snap.Members[i].Replicas = flag
			}
		}
		s := tt.judge(t)
		if text := s.Text(); s.State != tt.level || !strings.Contains(text, tt.says) ||
			strings.Contains(text, "the raise") != (tt.says != "") {
			t.Errorf("-replicas %v: the state is %s, want %s and %q:\n%s", tt.flags, s.State, tt.level, tt.says, text)
		}
	}
}
