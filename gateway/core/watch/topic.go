package watch

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"
	"time"

	"ringkv/gateway/core/foldercache"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

const (
	restTime  = time.Second          // delay before a node that couldn't watch is asked again
	longPause = 2 * time.Second      // maximum backoff between two failed reads
	moment    = 4 * time.Millisecond // time within which all replicas usually store a write
	straggle  = time.Millisecond     // what even many clients wait for a replica that has yet to report
	watchTime = time.Minute          // deadline for delivering a watch to a node
	pollEvery = time.Second          // poll interval of a folder that watches don't cover
)

// A topic is a key or a prefix that clients wait for. One goroutine runs it. Nodes that have a
// watch and haven't reported a change yet are armed.
type topic struct {
	w *Watcher
	target
	end context.CancelFunc // stops run

	// guarded by w.mu
	clients int
	idle    time.Time // when the last client left

	// used only by run
	replies chan wire.Reply      // reports of changes, with room for one from each armed node
	armed   map[string]bool      // by node id
	resting map[string]time.Time // nodes that couldn't watch, and until when they aren't asked
	changed bool                 // some node has reported since the last read began
	reports int                  // number of reports since the topic last armed
	cached  *foldercache.Folder  // nil for a key

	last atomic.Pointer[state] // the last read of a key; its began is zero if there was none
}

func newTopic(w *Watcher, what target) *topic {
	t := &topic{w: w, target: what, idle: time.Now(), armed: map[string]bool{},
		resting: map[string]time.Time{}}
	t.last.Store(&state{next: make(chan struct{})})
	return t
}

// publish wakes the clients, even if s is the same as the state before. A client may have read from
// elsewhere what was there in between, and waits for this one.
func (t *topic) publish(s *state) {
	s.next = make(chan struct{})
	close(t.last.Swap(s).next)
}

// run reads the target after each change, until nobody waits any more. One turn of its loop:
//
//	arm        ask the nodes to report the next change
//	read       from armed nodes, and publish what they hold
//	take       reports for a pause, so that many changes cost one read
//	take       reports until there is one
//	take       reports of other replicas: they store the same write a moment later
func (t *topic) run(ctx context.Context) {
	reading := t.w.readingKeys
	if t.folder && !t.isUnread {
		reading, t.cached = t.w.readingFolders, t.w.cache.Open(t.Spec)
		defer t.cached.Close()
	}
	var pause, tookBefore time.Duration
	backoff, pace := poll.Backoff{First: 2 * readEvery, Last: longPause}, pacer{}
	for !t.w.ended(t) && reading.Acquire(ctx, 1) == nil {
		began, every := time.Now(), t.w.perClient(t, readEvery) // the read sends blocking queries away
		if t.folder {
			every = max(every, pace.next(began, t.w.perClient(t, busyInterval(t.w.opt.View()))))
		}
		t.arm()
		t.changed = false
		recheck, err := t.read(ctx, func(node string) bool { return t.armed[node] })
		if took := time.Since(began); err == nil {
			// What always takes long to read is read less often. One slow read delays nothing.
			pause, tookBefore = max(every-took, min(took, tookBefore)), took
			backoff.First = 2 * max(readEvery, min(pause, took))
			backoff.Reset()
		} else {
			// Too few of the armed nodes have answered. Perhaps the target has moved to nodes that this
			// program doesn't know yet. Nobody may report the next change, so the loop reads again soon.
			if !errors.Is(err, limits.ErrOverloaded) {
				_, _ = t.read(ctx, nil) // clients get the error when their time is up
			}
			pause = backoff.Next()
		}
		reading.Release(1)
		t.take(ctx, pause, false)
		if recheck && !t.changed {
			t.take(ctx, pollEvery, true)
		}
		for err == nil && !recheck && !t.changed && ctx.Err() == nil && !t.w.ended(t) {
			t.take(ctx, linger, true)
		}
		t.awaitReplicas(ctx, straggle+t.w.perClient(t, moment))
	}
}

// read reads the target and publishes what it holds. It asks only the nodes for which from returns
// true, or any if from is nil. recheck says that the target may change without a report from those.
func (t *topic) read(ctx context.Context, from func(node string) bool) (recheck bool, err error) {
	if t.isUnread {
		t.publish(new(state))
		view := t.w.opt.View()
		return view == nil || len(t.armed) < len(view.Nodes()), nil
	}
	if t.folder {
		return t.cached.Refresh(ctx, from)
	}
	if f := t.w.onLockChange.Load(); f != nil && t.last.Load().rec.Holder() != "" {
		(*f)()
	}
	s, err := t.w.readKey(ctx, t.Prefix, from)
	if err == nil {
		t.publish(s)
	}
	return false, err
}

// arm asks the nodes that store the target to report its next change, unless they are armed
// already. On each connection, the watch goes before the read.
func (t *topic) arm() {
	t.reports = 0
	view := t.w.opt.View()
	if view == nil {
		return
	}
	nodes := t.nodes(view)
	req := &wire.Request{Op: wire.OpWatch, Key: t.Prefix, Prefix: t.folder}
	if t.folder {
		req.Generation = view.Generation()
	}
	if len(t.armed)+len(nodes) > cap(t.replies) { // reports to the old channel are lost, so ask all
		t.replies = make(chan wire.Reply, 2*len(nodes)+1)
		clear(t.armed)
	}
	now := time.Now()
	for id, addr := range nodes {
		if t.armed[id] || now.Before(t.resting[id]) {
			continue
		}
		t.armed[id] = true
		t.w.opt.Peers.Send(id, addr, req, now.Add(watchTime), t.replies)
	}
}

// nodes returns the addresses of the nodes that store the target: those that pass their checks, and
// the others too if these are too few to be read from. A list may need nodes that are leaving the
// placement.
func (t *topic) nodes(view *placement.View) map[string]string {
	nodes := view.Replicas(hashring.SlotOf(t.Prefix))
	missing, most := 0, (len(nodes)-1)/2
	if t.folder {
		nodes = nil
		for _, m := range view.Members() {
			if m.Passing() || view.Document().Has(m.ID, m.Disk) {
				nodes = append(nodes, placement.Replica{ID: m.ID, Addr: m.Addr, Passing: m.Passing()})
			}
		}
	}
	passing, others := map[string]string{}, map[string]string{}
	for _, n := range nodes {
		if n.Passing {
			passing[n.ID] = n.Addr
		} else if n.Addr != "" {
			others[n.ID] = n.Addr
		}
		if !n.Passing || time.Now().Before(t.resting[n.ID]) {
			missing++
		}
	}
	if missing > most {
		maps.Copy(passing, others)
	}
	return passing
}

// take collects reports of changes for the time that long says. If early is set, it returns after
// the first one.
func (t *topic) take(ctx context.Context, long time.Duration, early bool) {
	timer := time.NewTimer(long)
	defer timer.Stop()
	for {
		select {
		case reply := <-t.replies:
			t.note(reply)
			if early {
				return
			}
		case <-timer.C:
			t.takeArrived() // the read may have taken longer
			return
		case <-ctx.Done():
			return
		}
	}
}

// awaitReplicas waits until as many nodes have reported as store one write, but no longer than most. A replica that
// reports during the read costs a second one. A burst of writes needs no wait here, since run pauses after each read.
func (t *topic) awaitReplicas(ctx context.Context, most time.Duration) {
	view := t.w.opt.View()
	if view == nil {
		return
	}
	replicas, end := len(view.ReplicaSet(0).Nodes), time.Now().Add(most)
	for t.reports < replicas && len(t.armed) > 0 && time.Now().Before(end) && ctx.Err() == nil {
		t.take(ctx, time.Until(end), true)
	}
	t.takeArrived() // a transaction makes more nodes report
}

// takeArrived collects the reports that are there already.
func (t *topic) takeArrived() {
	for len(t.replies) > 0 {
		t.note(<-t.replies)
	}
}

// note handles a node's report: the target has changed, or the node can't watch it any more.
func (t *topic) note(reply wire.Reply) {
	t.changed = true
	t.reports++
	delete(t.armed, reply.Node)
	if reply.Err != nil || reply.Response.Status != wire.OK {
		t.resting[reply.Node] = time.Now().Add(restTime)
	}
}
