package repair_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// b answers wrongly, in each of the ways that a node with a bug might. The others keep what they
// hold, and once b is well again all hold the same.
func TestLyingReplicaDoesNoHarm(t *testing.T) {
	tier.CI(t)
	page := func(change func(p *wire.SlotReport)) func(req *wire.Request, p *wire.SlotReport) {
		return func(req *wire.Request, p *wire.SlotReport) {
			if req.Op == wire.OpHandoff && req.HeadOnly {
				change(p)
			}
		}
	}
	digests := func(change func(s *wire.SlotStatus)) func(req *wire.Request, p *wire.SlotReport) {
		return func(_ *wire.Request, p *wire.SlotReport) {
			p.Slots = slices.Clone(p.Slots)
			for i := range p.Slots {
				change(&p.Slots[i])
			}
		}
	}
	foreign := record.Record{Key: "zzz-foreign", Version: record.Version{HLC: 1 << 60, Writer: 1},
		Value: []byte("lie")}
	for name, lie := range map[string]func(req *wire.Request, p *wire.SlotReport){
		"wrong digests": digests(func(s *wire.SlotStatus) { s.Digest++ }),
		"same digest":   digests(func(s *wire.SlotStatus) { s.Digest = 0 }),
		"no such slot":  digests(func(s *wire.SlotStatus) { s.Slot = 1 << 15 }),
		"another node":  func(_ *wire.Request, p *wire.SlotReport) { p.Node = "b/other" },
		"cut off": page(func(p *wire.SlotReport) {
			p.Records, p.More = p.Records[:len(p.Records)/2], false
		}),
		"out of order": page(func(p *wire.SlotReport) { slices.Reverse(p.Records) }),
		"twice": page(func(p *wire.SlotReport) {
			p.Records = append(slices.Clone(p.Records), p.Records...)
		}),
		"of another slot": page(func(p *wire.SlotReport) {
			p.Records = append(slices.Clone(p.Records), foreign)
		}),
		"no end":          page(func(p *wire.SlotReport) { p.Records, p.More = nil, true }),
		"same page again": page(func(p *wire.SlotReport) { p.More = len(p.Records) > 0 }),
		"all the same": page(func(p *wire.SlotReport) {
			p.Same, p.Records, p.More = true, nil, false
		}),
		"of another replica set": page(func(p *wire.SlotReport) {
			p.InSync = &placement.ReplicaSet{Epoch: 7,
				Nodes: []string{"a/disk-a", "b/disk-b", "c/disk-c"}}
		}),
		"another key": func(req *wire.Request, p *wire.SlotReport) {
			if req.Op == wire.OpCopy || (req.Op == wire.OpHandoff && req.Key != "") {
				p.Records = []record.Record{foreign}
			}
		},
		"nothing there": func(req *wire.Request, p *wire.SlotReport) {
			if req.Op == wire.OpCopy || (req.Op == wire.OpHandoff && req.Key != "") {
				p.Records = nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { wantHarmless(t, lie) })
		})
	}
}

func wantHarmless(t *testing.T, lie func(req *wire.Request, p *wire.SlotReport)) {
	s := replicatest.New(t, repair.Options{}, "a", "b", "c")
	time.Sleep(10 * time.Second) // fake time
	var lies atomic.Int64
	reports := []wire.Op{wire.OpHandoff, wire.OpCopy, wire.OpStatus}
	s.Interfere(func(_, to string, req *wire.Request) *wire.Response {
		if to != "b" || !slices.Contains(reports, req.Op) {
			return nil
		}
		resp := s.Do("b", req)
		if resp.Report != nil {
			p := *resp.Report
			lie(req, &p)
			resp.Report = &p
			lies.Add(1)
		}
		return &resp
	})
	keys := replicatest.Neighbours("k", 20)
	for i, key := range keys {
		s.Write(key, s.At(time.Second), "old", "a", "b", "c")
		switch i % 3 {
		case 0:
			s.Write(key, s.At(0), "new", "b")
		case 1:
			s.Write(key, s.At(0), "new", "a", "c")
		}
	}
	time.Sleep(70 * time.Second)
	if lies.Load() == 0 {
		t.Error("nobody was lied to")
	}
	for i, key := range keys {
		if i%3 == 1 {
			s.WantHeld(key, "new", "a", "c")
		}
	}
	if h, held := s.Nodes["a"].Data.Head("zzz-foreign"); held {
		t.Errorf("a took a record that nobody asked for: %v", h)
	}
	s.Interfere(nil)
	time.Sleep(70 * time.Second)
	s.WantSame("a", "b", "c")
	for i, key := range keys {
		if i%3 != 2 {
			s.WantHeld(key, "new", "a", "b", "c")
		}
	}
}
