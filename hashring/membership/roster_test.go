package membership

import (
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

func TestANodeWithoutItsAgentLearnsFromOthers(t *testing.T) {
	inDatacenter(t, func(s *datacenter, nodes map[string]*process) {
		a := nodes["a"]
		s.change(func() { a.agentDead, s.doc = true, s.placement("a b c", "a b c d") })
		d := s.start("d", "d:1", "d", false)
		s.wait(10 * time.Second)
		for slot := range hashring.Slots {
			if err := a.View().Check(slot, d.View().ReplicaSet(slot)); err != nil {
				t.Fatal(err)
			}
		}
		if got := a.memory.saved().Generation; got != 1 {
			t.Errorf("a has saved generation %d, want 1", got)
		}
		for _, addr := range []string{"d:1", "moved:1"} {
			if m := a.Members.Snapshot().Member("d"); m == nil || m.Addr != addr || m.Silent {
				t.Errorf("a knows d as %+v, want it to answer at %s", m, addr)
			}
			d.stop()
			d = s.start("d", "moved:1", "d", false)
			s.wait(20 * time.Second)
		}
	})
}

// The peers claim the node's cluster in their rosters, so only the placement itself can be judged.
func TestANodeLearnsNoUnusablePlacement(t *testing.T) {
	for name, other := range map[string]func(*datacenter) *placement.Document{
		"another cluster": func(s *datacenter) *placement.Document {
			doc := s.placement("x y z", "x y z", "x y z")
			doc.Cluster = "test:2"
			return doc
		},
		"more replicas": func(s *datacenter) *placement.Document {
			doc := s.placement("a b c", "a b c d")
			doc.Replicas = 5
			return doc
		},
		"the same generation": func(s *datacenter) *placement.Document { return s.placement("a b d") },
	} {
		t.Run(name, func(t *testing.T) {
			inDatacenter(t, func(s *datacenter, nodes map[string]*process) {
				held := nodes["a"].Documents.Snapshot()
				for _, id := range []string{"b", "c"} {
					if err := nodes[id].memory.Save(other(s)); err != nil {
						t.Fatal(err)
					}
					nodes[id].memory.fail(errBroken)
				}
				s.change(func() { nodes["a"].agentDead, s.doc = true, s.placement("a b c", "a b c d") })
				s.wait(10 * time.Second)
				if got := nodes["a"].Documents.Snapshot(); got != held || nodes["a"].memory.saved() != held {
					t.Errorf("a has taken %+v", got)
				}
			})
		})
	}
}
