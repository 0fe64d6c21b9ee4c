package coordinator_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// wideStates are the states of a large cluster in which lists must stay cheap.
var wideStates = []struct {
	name, down string
	joining    int
}{{"healthy", "", 0}, {"a zone is down", "c", 0}, {"a node joins", "", 1}}

// A wideCluster is many nodes with one folder of five keys, which only answer lists.
type wideCluster struct {
	*coordinator.Coordinator
	reports map[string]wire.SlotReport
	gap     time.Duration // between the replies of two nodes
	moving  int           // slots that move
	sent    int           // requests to nodes that are up
	looks   int           // how often the coordinator has looked at a single slot
}

func newWideCluster(t testing.TB, nodes int, down string, joining int) *wideCluster {
	view := placementtest.ZonedView(t, down, slices.Compact([]int{nodes - joining, nodes})...)
	c := &wideCluster{reports: map[string]wire.SlotReport{}}
	for _, n := range view.Nodes() {
		report := wire.SlotReport{Node: n.ID, Same: true, Cursor: wire.Cursor{Feed: 1}, Proofs: []wire.Proof{{}}}
		for slot := range hashring.Slots {
			if view.ReplicaSet(slot).Has(n.ID) {
				report.Proofs[0].Slots = append(report.Proofs[0].Slots, slot)
			}
			if sets := view.History(slot); len(sets) > 1 && sets[0].Has(n.ID) {
				report.Holds = append(report.Holds, wire.SlotHold{Slot: slot, Promised: 1, Whole: true})
			} else if len(sets) > 1 && sets[1].Has(n.ID) {
				report.Holds, c.moving = append(report.Holds, wire.SlotHold{Slot: slot, Promised: 1, Since: 1}), c.moving+1
			}
		}
		for _, key := range []string{"a", "b", "c", "d", "e"} {
			if slices.ContainsFunc(view.History(hashring.SlotOf(key)),
				func(s *placement.ReplicaSet) bool { return s.Has(n.ID) }) {
				report.Records = append(report.Records, record.Record{Key: key, Version: record.Version{HLC: 1, Writer: 1}})
			}
		}
		c.reports[n.ID] = report
	}
	var err error
	if c.Coordinator, err = coordinator.New(func() *placement.View { return view }, c,
		record.NewClock(time.Now, 1, time.Second),
		coordinator.Options{Only: func(int) bool { c.looks++; return true }}); err != nil {
		t.Fatal(err)
	}
	return c
}

func (*wideCluster) Silent(string) bool { return false }

func (*wideCluster) Unheard(string) time.Duration   { return 0 }
func (*wideCluster) RoundTrip(string) time.Duration { return 0 }
func (*wideCluster) AwaitsLarge(string) bool        { return false }
func (*wideCluster) OnStop(func(string, wire.Stop)) {}

func (c *wideCluster) Send(id, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	report, up := c.reports[id]
	if !up {
		to <- wire.Reply{Node: id, Err: wire.ErrNotSent}
		return
	} else if req.List.Since != (wire.Cursor{}) {
		report.Same, report.Records, report.Holds = len(report.Holds) == 0, nil, nil
	}
	reply := wire.Reply{Node: id, Response: wire.Response{Status: wire.OK, Report: &report}}
	if delay := time.Duration(c.sent) * c.gap; delay == 0 {
		to <- reply
	} else {
		time.AfterFunc(delay, func() { to <- reply })
	}
	c.sent++
}

func (c *wideCluster) list(t testing.TB, opt coordinator.ReadOptions) {
	c.sent, c.looks = 0, 0
	if page, err := c.List(t.Context(), "", "", 1000, opt); len(page.Keys) != 5 {
		t.Fatalf("List = %v, %v", page, err)
	}
}

// requests returns a first list of the folder, a transaction's read of it as a tree, and a read of its changes.
func (c *wideCluster) requests(t testing.TB) map[string]func() {
	cursor, err := c.Scan(t.Context(), "", coordinator.FollowOptions{},
		func([]coordinator.Entry, string) (bool, error) { return false, nil })
	if err != nil {
		t.Fatal(err)
	}
	return map[string]func(){
		"list": func() { c.list(t, coordinator.ReadOptions{}) },
		"tree": func() { c.list(t, coordinator.ReadOptions{Values: true, Digest: true, UnderIntent: true}) },
		"changes": func() {
			c.sent, c.looks = 0, 0
			if _, _, err := c.Changes(t.Context(), "", cursor, coordinator.FollowOptions{}); err != nil {
				t.Fatal(err)
			}
		},
	}
}

// However late the replies are, a request asks each node once. It looks at the slots that move twice, and at a few others
// for each node.
func TestLateRepliesMakeNoListDearer(t *testing.T) {
	for _, nodes := range []int{30, 100} {
		for _, state := range wideStates {
			synctest.Test(t, func(t *testing.T) {
				c := newWideCluster(t, nodes, state.down, state.joining)
				for name, request := range c.requests(t) {
					for _, c.gap = range []time.Duration{0, 900 * time.Millisecond / time.Duration(nodes)} {
						if request(); c.sent > nodes || c.looks > 2*c.moving+3*nodes {
							t.Errorf("%s of %d nodes, %s, %v between replies: %d requests, and %d looks at slots, of "+
								"which %d move", name, nodes, state.name, c.gap, c.sent, c.looks, c.moving)
						}
					}
				}
			})
		}
	}
}

func BenchmarkLists(b *testing.B) {
	for _, nodes := range []int{12, 30, 100} {
		b.Run(fmt.Sprint("stale/", nodes, "/two zones are down"), func(b *testing.B) {
			b.ReportAllocs()
			for c := newWideCluster(b, nodes, "bc", 0); b.Loop(); {
				c.list(b, coordinator.ReadOptions{LastReplica: new(coordinator.StalenessBound)})
			}
		})
		for _, state := range wideStates {
			requests := newWideCluster(b, nodes, state.down, state.joining).requests(b)
			for _, name := range []string{"list", "tree", "changes"} {
				b.Run(fmt.Sprint(name, "/", nodes, "/", state.name), func(b *testing.B) {
					b.ReportAllocs()
					for b.Loop() {
						requests[name]()
					}
				})
			}
		}
	}
}
