package replica_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/handoff"
	"ringkv/node/internal/replicatest"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// others are the other nodes, as far as a test needs them. answer is called once for each request,
// and nil stands for no connection.
type others struct {
	mu     sync.Mutex // guards asked, and is held around answer
	asked  map[string]int
	answer func(node string, req *wire.Request) *wire.Response
}

// Send implements replica.Peers.
func (o *others) Send(node, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.asked == nil {
		o.asked = map[string]int{}
	}
	o.asked[node]++
	resp := o.answer(node, req)
	if resp == nil {
		to <- wire.Reply{Node: node, Err: fmt.Errorf("no connection: %w", wire.ErrNotSent)}
		return
	}
	to <- wire.Reply{Node: node, Response: *resp}
}

func (o *others) asks(node string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.asked[node]
}

// pulled is the answer of a node of that identity.
func pulled(identity string, inSync *placement.ReplicaSet, history []*placement.ReplicaSet,
	recs ...record.Record) *wire.Response {
	return &wire.Response{Status: wire.OK, Report: &wire.SlotReport{Node: identity,
		InSync: inSync, Promised: history, Records: recs}}
}

// A joining fixture is node a, which generation 1 puts in d's place beside b and c.
type joining struct {
	*fixture
	others   *others
	old, now *placement.ReplicaSet // of key "k"
	snap     *placement.Snapshot
	views    atomic.Pointer[placement.View]
	hasMoved atomic.Bool // moveFor has been called
}

// An answerer answers in the place of another node, or returns nil if the node is down.
type answerer func(j *joining, node string, req *wire.Request) *wire.Response

// join runs a over st, without its background part. more nodes may pass beside a, b, c and d.
func join(t *testing.T, st *troubledStore, answer answerer, more ...string) *joining {
	t.Helper()
	first, err := placement.First(inOrderForK(t, "b", "c", "d"), 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	doc, err := placement.Next(first, inOrderForK(t, "a", "b", "c"), "test")
	if err != nil {
		t.Fatal(err)
	}
	snap := &placement.Snapshot{}
	for _, n := range replicatest.NodesOf(append([]string{"a", "b", "c", "d"}, more...)...) {
		snap.Members = append(snap.Members, placement.Member{
			ID: n.ID, Weight: 1, Disk: n.Disk, Addr: n.ID + ":1"})
	}
	view, err := placementtest.NewView(doc, snap)
	if err != nil {
		t.Fatal(err)
	}
	j := &joining{others: new(others), snap: snap}
	j.views.Store(view)
	j.others.answer = func(node string, req *wire.Request) *wire.Response {
		switch { // a prefill in the background fails, and leaves all to the handoff
		case req.Op == wire.OpHandoff && req.After == wire.Behind(""):
			return pulled(node+"/disk-"+node, j.old, []*placement.ReplicaSet{j.old, req.ReplicaSet})
		case req.Op == wire.OpScan && j.hasMoved.Load():
			return &wire.Response{Status: wire.NotReady}
		}
		return answer(j, node, req)
	}
	r, err := replica.New(st, replica.Options{ID: "a", Disk: "disk-a",
		View: j.views.Load, Peers: j.others})
	if err != nil {
		t.Fatal(err)
	}
	moves := handoff.New(r)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	j.fixture = &fixture{Replica: r, moves: moves, t: t, store: st, view: view,
		stop: func() { cancel(); running.Wait() }}
	t.Cleanup(j.stop)
	history := view.History(hashring.SlotOf("k"))
	j.old, j.now = history[0], history[1]
	return j
}

// inOrderForK returns three nodes with weights by which they are the replicas of the key k in this order. That order
// decides which of them a new replica asks first.
func inOrderForK(t *testing.T, ids ...string) []placement.Node {
	t.Helper()
	nodes := replicatest.NodesOf(ids...)
	for i := range 512 {
		nodes[0].Weight, nodes[1].Weight, nodes[2].Weight = 1<<(i%8), 1<<(i/8%8), 1<<(i/64)
		doc, err := placement.First(nodes, 3, "test")
		if err != nil {
			t.Fatal(err)
		}
		view, err := placementtest.NewView(doc, &placement.Snapshot{})
		if err != nil {
			t.Fatal(err)
		}
		if slices.Equal(view.ReplicaSet(hashring.SlotOf("k")).Nodes, later(0, ids...).Nodes) {
			return nodes
		}
	}
	t.Fatalf("no weights put %v in this order", ids)
	return nil
}

// moveFor lets the node catch up in the background for a while.
func (j *joining) moveFor(d time.Duration) {
	ctx, cancel := context.WithCancel(j.t.Context())
	var moving sync.WaitGroup
	const prefillTries = 5
	retries := make(chan struct{}, prefillTries) // so that the prefill gives up at once
	for range prefillTries {
		retries <- struct{}{}
	}
	j.hasMoved.Store(true)
	moving.Go(func() { j.moves.Run(ctx, retries) })
	time.Sleep(d) // fake time
	cancel()
	moving.Wait()
}

func (j *joining) read(c *placement.ReplicaSet) *wire.Request {
	return &wire.Request{Op: wire.OpRead, ReplicaSet: c, Key: "k"}
}

// well is what b, c and d answer when all is well, and b holds k.
func well(j *joining, node string, _ *wire.Request) *wire.Response {
	rec := record.Record{Key: "k", Version: ver(10), Value: []byte("ten")}
	if node == "b" {
		return pulled("b/disk-b", j.old, []*placement.ReplicaSet{j.old, j.now}, rec)
	}
	return pulled(node+"/disk-"+node, j.old, []*placement.ReplicaSet{j.old, j.now})
}

func TestKeyIsCopiedBeforeItIsRead(t *testing.T) {
	bubble(t, func(t *testing.T) {
		j := join(t, newStore(), well)
		if r := j.want(j.read(j.now), wire.OK); string(r.Record.Value) != "ten" || !r.CaughtUp {
			t.Errorf("read %q, copied: %v; want a copy of what the earlier replicas hold",
				r.Record.Value, r.CaughtUp)
		}
		if r := j.want(j.read(j.now), wire.OK); string(r.Record.Value) != "ten" || r.CaughtUp {
			t.Errorf("then read %q, copied: %v; want what this node holds by now", r.Record.Value,
				r.CaughtUp)
		}
	})
}

// Two of three replicas of the earlier replica set acknowledged a write: b, whose disk was then
// wiped, and d, which is down. The node that runs under b's name and address by now knows nothing,
// and must not be taken for b.
func TestNodeOnAnotherDiskDoesNotCountAsTheOneBefore(t *testing.T) {
	bubble(t, func(t *testing.T) {
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			switch node {
			case "b":
				return pulled("b/wiped", nil, []*placement.ReplicaSet{j.now})
			case "d":
				return nil
			}
			return well(j, node, req)
		})
		j.want(j.read(j.now), wire.NotReady)
	})
}

func TestOneAnswerIsEnoughFromWhoIsInSync(t *testing.T) {
	bubble(t, func(t *testing.T) {
		j := join(t, newStore(), func(j *joining, node string, _ *wire.Request) *wire.Response {
			if node != "c" {
				return nil
			}
			return pulled("c/disk-c", j.now, []*placement.ReplicaSet{j.now},
				record.Record{Key: "k", Version: ver(10), Value: []byte("ten")})
		})
		if r := j.want(j.read(j.now), wire.OK); string(r.Record.Value) != "ten" {
			t.Errorf("read %q, want what the replica in sync holds", r.Record.Value)
		}
	})
}

func TestThoseWhoFailAreAskedAgainButNotWithoutEnd(t *testing.T) {
	bubble(t, func(t *testing.T) {
		began := time.Now()
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			if node == "d" || time.Since(began) < time.Second {
				return nil
			}
			return well(j, node, req)
		})
		j.want(j.read(j.now), wire.OK)
		if n := j.others.asks("d"); n < 10 || n > 25 {
			t.Errorf("d was asked %d times in a second, want about every 50 ms", n)
		}
	})
}

// Others have gone on to a later replica set, and this node can't promise it.
func TestLaterEpochThatCannotBePromised(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		full := store.ErrFull
		j := join(t, st, func(j *joining, _ string, _ *wire.Request) *wire.Response {
			st.fail = full
			return &wire.Response{Status: wire.OldEpoch,
				ReplicaSet: &placement.ReplicaSet{Epoch: 2, Nodes: j.now.Nodes}}
		})
		j.want(j.read(j.now), wire.NotReady)
		st.fail, full = nil, nil
		r := j.want(j.read(j.now), wire.OldEpoch)
		if r.ReplicaSet.Epoch != 2 {
			t.Errorf("stale names generation %d, want the one that the others told of",
				r.ReplicaSet.Epoch)
		}
	})
}

// A replica set that could not be promised changes nothing for the one that is.
func TestKeysStayReadyWhenALaterEpochCannotBePromised(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		j := join(t, st, well)
		j.want(j.read(j.now), wire.OK)
		asked := j.others.asks("b")
		st.fail = store.ErrFull
		j.want(&wire.Request{Op: wire.OpWrite,
			ReplicaSet: &placement.ReplicaSet{Epoch: 2, Nodes: j.now.Nodes}, Key: "k",
			Record: record.Record{Key: "k", Version: ver(20)}}, wire.Full)
		j.want(j.read(j.now), wire.OK)
		if n := j.others.asks("b"); n != asked {
			t.Errorf("the key was pulled %d times more", n-asked)
		}
	})
}

// Large values come a few at a time, who has no room for answers says so, and what came is kept.
func TestCatchingUpGoesOnWithWhatCame(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const keys, room = 40, 3
		var recs []record.Record
		slot := hashring.SlotOf("k")
		for i, key := range replicatest.Neighbours("k", keys) {
			recs = append(recs, record.Record{Key: key, Version: ver(10 + i), Value: []byte(key)})
		}
		fetched := 0
		st := newStore()
		j := join(t, st, func(j *joining, node string, req *wire.Request) *wire.Response {
			history := []*placement.ReplicaSet{j.old, req.ReplicaSet}
			switch {
			case node != "b" || (req.Key == "" && req.Slot != slot):
				return pulled(node+"/disk-"+node, j.old, history)
			case req.Op == wire.OpHandoff:
				return pulled("b/disk-b", j.old, history, recs...)
			}
			if fetched++; fetched%5 == 0 {
				return &wire.Response{Status: wire.Overloaded, Detail: "has no room"}
			}
			resp := pulled("b/disk-b", j.old, history)
			for _, rec := range recs {
				if slices.Contains(req.Keys, rec.Key) && len(resp.Report.Records) < room {
					resp.Report.Records = append(resp.Report.Records, rec)
				}
			}
			resp.Report.More = len(resp.Report.Records) < len(req.Keys)
			return resp
		})
		j.moveFor(10 * time.Second)
		if state := j.SlotState(slot); state != "in sync" {
			t.Errorf("slot is %s, want in sync", state)
		}
		for _, rec := range recs {
			if h, _ := st.Head(rec.Key); h.Version != rec.Version {
				t.Fatalf("%q is held at %v, want %v", rec.Key, h.Version, rec.Version)
			}
		}
	})
}

func TestStoppingAnswersThoseWhoWaitForAKey(t *testing.T) {
	bubble(t, func(t *testing.T) {
		down := func(*joining, string, *wire.Request) *wire.Response { return nil }
		j := join(t, newStore(), down)
		waiting := j.send(j.read(j.now))
		synctest.Wait()
		j.stop()
		asked := j.others.asks("b")
		late := j.send(j.read(j.now))
		synctest.Wait()
		for name, answer := range map[string]<-chan wire.Response{"waiting": waiting,
			"late": late} {
			select {
			case r := <-answer:
				if r.Status != wire.NotReady {
					t.Errorf("%s: %v, want not ready", name, r.Status)
				}
			default:
				t.Errorf("%s: no answer", name)
			}
		}
		if n := j.others.asks("b"); n != asked {
			t.Errorf("b was asked %d times after the stop", n-asked)
		}
	})
}

// Keys of a slot may be hard to get. Requests for them leave room for those of other slots.
func TestRequestsForOneSlotLeaveRoomForOthers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			if req.Key == "k" {
				return nil
			}
			return pulled(node+"/disk-"+node, j.view.History(hashring.SlotOf(req.Key))[0], nil)
		})
		for range 3000 {
			j.send(j.read(j.now))
		}
		synctest.Wait()
		for i := range 100 { // some of them move to this node, too
			key := fmt.Sprint("other", i)
			if set := j.replicas(key); set.Epoch == j.now.Epoch && set.Has(j.Self()) &&
				hashring.SlotOf(key) != hashring.SlotOf("k") {
				j.want(&wire.Request{Op: wire.OpRead, ReplicaSet: set, Key: key}, wire.OK)
			}
		}
		time.Sleep(5 * time.Second) // until the 3,000 are answered
	})
}

// A node that can't store the promise of a later epoch goes on in the one before.
func TestFullDiskHoldsUpAMoveAndNotItsRequests(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		j := join(t, st, func(j *joining, node string, req *wire.Request) *wire.Response {
			if req.ReplicaSet.Epoch > j.now.Epoch {
				return nil
			}
			return well(j, node, req)
		})
		j.want(j.read(j.now), wire.OK)
		next, err := placement.Next(j.view.Document(), replicatest.NodesOf("a", "c", "d"), "test")
		if err != nil {
			t.Fatal(err)
		}
		view, err := placementtest.NewView(next, j.snap)
		if err != nil {
			t.Fatal(err)
		}
		st.fail = store.ErrFull
		j.views.Store(view)
		j.moveFor(3 * time.Second)
		answer := j.send(j.read(j.now))
		time.Sleep(10 * time.Second)
		select {
		case r := <-answer:
			if r.Status != wire.OK {
				t.Errorf("the answer is %v: %s", r.Status, r.Detail)
			}
		default:
			t.Error("there is no answer after 10 s")
		}
	})
}
