package coordinator_test

import (
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// instant answers at once, so that a benchmark measures the coordinator alone.
type instant struct{ held record.Record }

func (instant) Silent(string) bool { return false }

func (instant) Unheard(string) time.Duration   { return 0 }
func (instant) RoundTrip(string) time.Duration { return 0 }
func (instant) AwaitsLarge(string) bool        { return false }
func (instant) OnStop(func(string, wire.Stop)) {}

func (p *instant) Send(id, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	resp := wire.Response{Status: wire.OK}
	if req.Op == wire.OpRead || req.Op == wire.OpPrepare {
		resp.Record, resp.Accepted = p.held, true
	}
	to <- wire.Reply{Node: id, Response: resp}
}

func benchmark(b *testing.B, operate func(*coordinator.Coordinator) error) {
	b.Helper()
	var nodes []placement.Node
	snap := &placement.Snapshot{}
	for _, id := range []string{"a", "b", "c"} {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1})
		snap.Members = append(snap.Members,
			placement.Member{ID: id, Weight: 1, Addr: id + ":1"})
	}
	doc, err := placement.First(nodes, 3, "test")
	if err != nil {
		b.Fatal(err)
	}
	view, err := placementtest.NewView(doc, snap)
	if err != nil {
		b.Fatal(err)
	}
	peers := &instant{record.Record{Key: "k", Version: record.Version{HLC: 1, Writer: 1},
		Value: []byte("v")}}
	clock := record.NewClock(time.Now, 1, 5*time.Second)
	co, err := coordinator.New(func() *placement.View { return view }, peers, clock,
		coordinator.Options{})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if err := operate(co); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkPut(b *testing.B) {
	benchmark(b, func(co *coordinator.Coordinator) error {
		_, err := co.Put(b.Context(), valued("k", "v"))
		return err
	})
}

func BenchmarkGet(b *testing.B) {
	benchmark(b, func(co *coordinator.Coordinator) error {
		_, err := co.Get(b.Context(), "k", coordinator.ReadOptions{})
		return err
	})
}

func BenchmarkPutIf(b *testing.B) {
	benchmark(b, func(co *coordinator.Coordinator) error {
		_, err := co.PutIf(b.Context(), valued("k", "v"), record.Record.Exists)
		return err
	})
}
