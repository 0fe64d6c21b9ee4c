package membership

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

func TestTheLogTellsOfNodesAndQuorums(t *testing.T) {
	docs, members := new(poll.Latest[placement.Document]), new(poll.Latest[placement.Snapshot])
	log := &logBuffer{}
	s := newSource(members, docs, Options{Log: log.logger()})
	doc := chain(t, 3, "a b", "a b c")
	doc.Why = "c joined"
	docs.Publish(doc)
	for _, tt := range []struct {
		nodes string
		want  []string // the ends of the new lines
	}{
		{"a b c", []string{`size=3 generation=1 why="c joined"`}},
		{"a b c!", []string{"removed=[c] size=2 generation=1"}},
		{"a b c!?", []string{`WARN msg="node is down" node=c addr=c:5000`}},
		{"a b", nil},
		{"a b?", []string{"removed=[b] size=1 generation=1", `"node is down" node=b addr=b:5000`,
			fmt.Sprintf(`ERROR msg="quorum lost" unavailable_slots=%d down="[b c]"`, hashring.Slots)}},
		{"a b!?", nil},
		{"a b!? c!", []string{`INFO msg="node is back" node=c addr=c:5000`, `INFO msg="quorum restored"`}},
	} {
		before := len(log.String())
		members.Publish(nodes(tt.nodes))
		s.build()
		text := log.String()[before:]
		ok := strings.Count(text, "\n") == len(tt.want)
		for _, end := range tt.want {
			ok = ok && strings.Contains(text, end+"\n")
		}
		if !ok {
			t.Errorf("for %q the log says:\n%swant %q", tt.nodes, text, tt.want)
		}
	}
}
