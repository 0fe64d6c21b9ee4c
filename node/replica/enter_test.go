package replica_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
)

// later is a replica set after the ones that a joining fixture knows, with these nodes as replicas.
func later(generation uint64, ids ...string) *placement.ReplicaSet {
	c := &placement.ReplicaSet{Epoch: generation}
	for _, id := range ids {
		c.Nodes = append(c.Nodes, id+"/disk-"+id)
	}
	return c
}

func (j *joining) pull(c *placement.ReplicaSet) *wire.SlotReport {
	j.t.Helper()
	return j.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: c, Key: "k"}, wire.OK).Report
}

func generations(sets []*placement.ReplicaSet) (out []uint64) {
	for _, c := range sets {
		out = append(out, c.Epoch)
	}
	return out
}

// A node tells its promises to everyone who enters a later replica set, even after a restart. Else
// nobody would ask the replicas in between, which may have acknowledged something.
func TestEveryPromiseIsToldUntilItIsCaughtUpWith(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		j := join(t, st, well, "e", "f", "g", "h", "i")
		j.pull(j.now)
		j.pull(later(2, "a", "e", "f"))
		j.pull(later(3, "g", "h", "i")) // not even a replica
		want := fmt.Sprint([]uint64{j.now.Epoch, 2, 3})
		if got := fmt.Sprint(generations(j.pull(later(3, "g", "h", "i")).Promised)); got != want {
			t.Errorf("tells of %v, want %v", got, want)
		}
		j.stop()
		j = join(t, st, well)
		j.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: later(2, "a", "e", "f"), Key: "k"},
			wire.OldEpoch)
		if got := fmt.Sprint(generations(j.pull(later(3, "g", "h", "i")).Promised)); got != want {
			t.Errorf("tells of %v after a restart, want %v", got, want)
		}
	})
}

// b alone knows of a replica set between the last one in sync and the one to be entered. A majority
// of its replicas has to answer too, and one of two is none.
func TestEpochThatOnlyOneOtherKnowsOfIsFencedToo(t *testing.T) {
	for _, ids := range [][]string{{"b", "e", "f"}, {"b", "e"}} {
		for _, down := range []bool{true, false} {
			bubble(t, func(t *testing.T) {
				between := later(1, ids...)
				now := later(5, "a", "b", "c")
				rec := record.Record{Key: "k", Version: ver(20), Value: []byte("between")}
				answer := func(j *joining, node string, _ *wire.Request) *wire.Response {
					switch node {
					case "b":
						return pulled("b/disk-b", j.old,
							[]*placement.ReplicaSet{j.old, between, later(3, "b", "c", "d"),
								later(4, "a", "b", "c"), now})
					case "e":
						if down {
							return nil
						}
						return pulled("e/disk-e", nil, []*placement.ReplicaSet{between, now}, rec)
					case "f":
						return nil
					}
					return pulled(node+"/disk-"+node, j.old, []*placement.ReplicaSet{j.old, now})
				}
				j := join(t, newStore(), answer, "e", "f")
				if down {
					j.want(j.read(now), wire.NotReady)
				} else if r := j.want(j.read(now), wire.OK); string(r.Record.Value) != "between" {
					t.Errorf("read %q, want what was acknowledged in between", r.Record.Value)
				}
			})
		}
	}
}

func TestKeyIsCopiedAgainInEachEpoch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		version := 10
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			return pulled(node+"/disk-"+node, j.old, []*placement.ReplicaSet{j.old, req.ReplicaSet},
				record.Record{Key: req.Key, Version: ver(version)})
		})
		for i, c := range []*placement.ReplicaSet{j.now, later(2, "a", "b", "c")} {
			version = 10 + i
			for _, key := range append(replicatest.Neighbours("k", 1), "k") {
				if r := j.want(&wire.Request{Op: wire.OpRead, ReplicaSet: c, Key: key},
					wire.OK); r.Record.Version != ver(version) {
					t.Errorf("read version %v of %q in generation %d, want %v", r.Record.Version,
						key, c.Epoch, ver(version))
				}
			}
		}
	})
}

// This node alone knows of a replica set in between.
func TestEpochThatOnlyThisNodePromisedIsFencedToo(t *testing.T) {
	bubble(t, func(t *testing.T) {
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			if node == "e" || node == "f" {
				return nil
			}
			return well(j, node, req)
		}, "e", "f")
		j.pull(later(2, "b", "e", "f"))
		j.want(j.read(later(3, "a", "b", "c")), wire.NotReady)
	})
}

// A later replica set is promised just after the record was looked up: the answer would be one of
// the replica set before, which may be over.
func TestAnswersAreOfTheEpochThatWasAsked(t *testing.T) {
	for _, op := range []wire.Op{wire.OpRead, wire.OpHandoff} {
		bubble(t, func(t *testing.T) {
			st := newStore()
			f := start(t, st, true)
			next := f.request(wire.OpHandoff, "k", record.Version{}, "")
			next.ReplicaSet = later(1, "x", "y", "z")
			var once sync.Once
			st.looked = func() {
				once.Do(func() {
					st.looked = nil
					f.want(next, wire.OK)
				})
			}
			f.want(f.request(op, "k", record.Version{}, ""), wire.OldEpoch)
		})
	}
}

// What other replicas ask for takes a while to look up. Writes to other slots don't wait for that.
func TestWritesDoNotWaitForPages(t *testing.T) {
	for _, op := range []wire.Op{wire.OpHandoff, wire.OpFence} {
		bubble(t, func(t *testing.T) {
			st := newStore()
			f := start(t, st, true)
			f.step(step{prepare, 20, ok, 0}) // so that its record is looked up for any page
			ask := &wire.Request{Op: op, ReplicaSet: f.replicas("k"), Slot: hashring.SlotOf("k"),
				Ballot: ver(10), HeadOnly: true}
			if op == wire.OpHandoff {
				ask.ReplicaSet = later(1, "x", "y", "z")
			}
			release := make(chan struct{})
			var once sync.Once
			st.looked = func() { once.Do(func() { <-release }) }
			page := f.send(ask)
			synctest.Wait()
			select {
			case resp := <-f.send(f.request(wire.OpWrite, "beside", ver(10), "ten")):
				if resp.Status != wire.OK {
					t.Errorf("write: %v (%s)", resp.Status, resp.Detail)
				}
			case <-time.After(time.Second): // fake time
				t.Errorf("the write waits for the page of op %d", op)
			}
			close(release)
			if resp := <-page; resp.Status != wire.OK || len(resp.Report.Records) != 1 {
				t.Errorf("op %d: %v (%s), want a page with one record: %+v", op, resp.Status,
					resp.Detail, resp.Report)
			}
		})
	}
}

// While a pull is on its way the node promises a later replica set: what comes of the pull says
// nothing about that one.
func TestHandoffThatIsOvertakenChangesNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		overtaking := &wire.Request{Op: wire.OpHandoff, ReplicaSet: later(2, "x", "y", "z"),
			Key: "k"}
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			if req.Key == "" && req.Slot != hashring.SlotOf("k") {
				return nil
			}
			if req.Op == wire.OpCopy { // the value, once the pages have come
				j.Handle(overtaking, func(wire.Response) {})
			}
			return well(j, node, req)
		}, "x", "y", "z")
		j.moveFor(100 * time.Millisecond)
		if n := j.others.asks("b"); n == 0 {
			t.Error("b was asked nothing: that shows nothing")
		}
		if p := j.pull(overtaking.ReplicaSet); p.InSync != nil ||
			fmt.Sprint(generations(p.Promised)) != "[1 2]" {
			t.Errorf("says that it is in sync in %v, and promised %v", p.InSync,
				generations(p.Promised))
		}
	})
}

// Pages of different nodes end at different keys: as much is taken over as the shortest page
// reaches, and nothing is left out.
func TestPagesThatEndAtDifferentKeys(t *testing.T) {
	bubble(t, func(t *testing.T) {
		slot, keys := hashring.SlotOf("k"), replicatest.Neighbours("k", 60)
		// b holds every key but the last, two to a page; c holds newer ones of every third, seven
		// to a page, and the last
		held := map[string]map[string]record.Version{"b": {}, "c": {keys[59]: ver(99)}}
		want := map[string]record.Version{}
		for i, key := range keys {
			if i < 59 {
				held["b"][key] = ver(10)
			}
			if i%3 == 0 {
				held["c"][key] = ver(20)
			}
			for _, versions := range held {
				if v := versions[key]; v.After(want[key]) {
					want[key] = v
				}
			}
		}
		page := map[string]int{"b": 2, "c": 7}
		st := newStore()
		j := join(t, st, func(j *joining, node string, req *wire.Request) *wire.Response {
			if node == "d" {
				return nil // so that b and c are both needed
			}
			history := []*placement.ReplicaSet{j.old, req.ReplicaSet}
			resp := pulled(node+"/disk-"+node, j.old, history)
			for _, key := range keys {
				v, ok := held[node][key]
				if !ok || (req.Op == wire.OpHandoff && (req.Slot != slot || key <= req.After)) ||
					(req.Op == wire.OpCopy && !slices.Contains(req.Keys, key)) {
					continue
				}
				if resp.Report.More = len(resp.Report.Records) == page[node]; resp.Report.More {
					break
				}
				resp.Report.Records = append(resp.Report.Records,
					record.Record{Key: key, Version: v})
			}
			return resp
		})
		j.moveFor(100 * time.Millisecond)
		if state := j.SlotState(slot); state != "in sync" {
			t.Errorf("slot is %s, want in sync", state)
		}
		for _, key := range keys {
			if h, _ := st.Head(key); h.Version != want[key] {
				t.Errorf("%q is held at %v, want %v", key, h.Version, want[key])
			}
		}
	})
}

// catchUp brings the slot of k in sync.
func (j *joining) catchUp(t *testing.T) {
	t.Helper()
	j.moveFor(10 * time.Second)
	if state := j.SlotState(hashring.SlotOf("k")); state != "in sync" {
		t.Fatalf("slot is %s, want in sync", state)
	}
}

// A key that no page names is deleted at the watermark of its page. Where pages had different
// watermarks, the slot is gone through once more, so that the one it keeps is true of all keys.
func TestSlotCatchesUpWithOneWatermarkOnly(t *testing.T) {
	bubble(t, func(t *testing.T) {
		pages, asked, key := 0, map[string]int{}, replicatest.Neighbours("k", 1)[0]
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			resp := pulled(node+"/disk-"+node, j.old,
				[]*placement.ReplicaSet{j.old, req.ReplicaSet})
			if req.Key != "" || req.Slot != hashring.SlotOf("k") || node != "b" {
				return resp
			}
			if pages++; pages > 1 { // collected after the first page
				resp.Report.Fence, resp.Report.Watermark = ver(30), ver(30)
			}
			asked[req.After]++
			if req.After == "" {
				resp.Report.Records = []record.Record{{Key: key, Version: ver(40),
					Deleted: true}}
				resp.Report.More = true
			}
			return resp
		})
		j.catchUp(t)
		if asked[""] != 2 || asked[key] != 2 {
			t.Errorf("pages were asked for %v times, want each twice", asked)
		}
		if p := j.pull(j.now); p.Watermark != ver(30) {
			t.Errorf("in sync with watermark %v, want 30", p.Watermark)
		}
	})
}
