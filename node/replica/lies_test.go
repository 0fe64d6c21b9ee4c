package replica_test

import (
	"slices"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// A node enters a replica set, and all others answer with keys that it didn't ask for, or in no
// order. It counts none of these answers, and doesn't take the keys that they do hold for absent.
func TestWhoEntersCountsNoAnswerToSomethingElse(t *testing.T) {
	foreign := record.Record{Key: "zzz-foreign", Version: record.Version{HLC: 1 << 60, Writer: 1},
		Deleted: true}
	for name, lie := range map[string]func(p *wire.SlotReport){
		"another key": func(p *wire.SlotReport) { p.Records = []record.Record{foreign} },
		"and another": func(p *wire.SlotReport) {
			p.Records = append(slices.Clone(p.Records), foreign)
		},
		"the same twice": func(p *wire.SlotReport) {
			p.Records = slices.Repeat([]record.Record{{Key: "k", Version: ver(1)}}, 2)
		},
		"no end": func(p *wire.SlotReport) { p.Records, p.More = nil, true },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				s := replicatest.NewWithSlots(t, repair.Options{},
					func(slot int) bool { return slot == hashring.SlotOf("k") }, "a", "b", "c", "d")
				time.Sleep(10 * time.Second) // fake time
				s.Write("k", s.At(time.Second), "value", "a", "b", "c")
				s.Interfere(func(from, to string, req *wire.Request) *wire.Response {
					if from != "d" || req.Op != wire.OpHandoff {
						return nil
					}
					resp := s.Do(to, req)
					if resp.Report != nil {
						p := *resp.Report
						lie(&p)
						resp.Report = &p
					}
					return &resp
				})
				s.Move("b", "c", "d")
				s.Want("d", &wire.Request{Op: wire.OpRead, Key: "k"}, wire.NotReady)
				time.Sleep(10 * time.Second)
				if _, unsettled := s.Nodes["d"].Slots(); unsettled != 1 {
					t.Error("d is in sync with a slot that nobody told it of")
				}
				if h, held := s.Nodes["d"].Data.Head(foreign.Key); held {
					t.Errorf("d took a record of another slot: %v", h)
				}
				s.Interfere(nil)
				time.Sleep(10 * time.Second)
				s.WantHeld("k", "value", "b", "c", "d")
			})
		})
	}
}
