package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/oracle"
)

// This file deletes the users' plain keys recursively. To the oracle, that is a delete of each key, all with one version. That
// nobody sees a part of a folder is for the judge of the bank, whose publications are deleted in the same way.

// mostDeletions bounds the recursive deletes of a run with plain keys, since each takes an operation of every key.
const mostDeletions = 8

// planDeletions chooses whether nodes write the tombstones in the background. Runs that lose a majority of disks delete no plain
// keys, since a lost decision also affects the keys of other slots.
func (w *world) planDeletions() {
	w.plan.smallFolder = pick(w.random("small folders"), 0, 1, 2)
	w.plan.deletions = w.plan.imports && !slices.ContainsFunc(w.plan.kinds, func(k kind) bool { return k.name == "lost" })
}

// A deletionEffort counts the recursive deletes of some runs, as their gateways have sent them.
type deletionEffort struct {
	announced, decided int
	finishedByNodes    int // commits that a node has sent in place of a gateway
	leveled            int // requests of lists that level tombstones
}

// A deletionLog is what a run knows of its recursive deletes.
type deletionLog struct {
	mu              sync.Mutex // guards the rest
	announced       map[record.Version]bool
	finishedByNodes map[record.Version]bool
	versions        map[string]bool // of all decisions that were sent
	leveled         int
}

func newDeletionLog() *deletionLog {
	return &deletionLog{announced: map[record.Version]bool{}, finishedByNodes: map[record.Version]bool{}, versions: map[string]bool{}}
}

func (e *deletionEffort) add(l *deletionLog) {
	e.announced += len(l.announced)
	e.decided += len(l.versions)
	e.finishedByNodes += len(l.finishedByNodes)
	e.leveled += l.leveled
}

// note logs a request that a process sends.
func (l *deletionLog) note(by *process, req *wire.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch o := req.List.Deletions; {
	case deletionDecidedBy(req) != nil:
		l.versions[deletionDecidedBy(req).Version.String()] = true
	case o == nil:
	case o.Step == wire.AnnounceDeletion:
		l.announced[o.Deletion.ID] = true
	case o.Step == wire.CommitDeletion && by.m.w.node(by.m.name) != nil:
		l.finishedByNodes[o.Deletion.ID] = true
	case o.AsStored:
		l.leveled++
	}
}

// deletionDecidedBy returns the deletion whose decision a request stores, or nil.
func deletionDecidedBy(req *wire.Request) *record.Deletion {
	if req.Op != wire.OpAccept || !record.IsDecisionKey(req.Key) {
		return nil
	}
	d, _ := record.DecodeDeletion(req.Record.Value) // the nodes report a malformed one
	return d
}

// withoutVersions returns ops without the versions of recursive deletes. Those change nothing for a key without a value, whose
// earlier tombstone shows again once the deletion has ended.
func (l *deletionLog) withoutVersions(ops []oracle.Op) []oracle.Op {
	ops = slices.Clone(ops)
	for i := range ops {
		if l.versions[ops[i].Version] {
			ops[i].Version = ""
		}
	}
	return ops
}

// useDeletions deletes all keys or some now and then, and when something happens, until done is closed.
func (w *world) useDeletions(done <-chan struct{}) {
	rng := w.random("deletions")
	for left := mostDeletions; left > 0; {
		var stirred <-chan struct{}
		if rng.IntN(2) == 0 {
			stirred = w.stirred()
		}
		select {
		case <-done:
			return
		case <-stirred:
		case <-time.After(exponential(rng, w.plan.length/mostDeletions)):
		}
		g, key := pick(rng, w.gateways...), pick(rng, w.plan.keys...)
		t := g.target()
		if t == nil || w.isGateClosed(g) {
			continue
		}
		left--
		w.disturbDeletion(fork(rng), g, key)
		w.deleteTree(t, rng.IntN(users), pick(rng, allKeys, allKeys, key[:len(allKeys)+1]))
	}
}

// deleteTree deletes the keys with a prefix. It spares those that may not be used any more.
func (w *world) deleteTree(t *target, user int, prefix string) {
	var ops []running
	var spared []string
	for _, key := range slices.Sorted(slices.Values(w.plan.keys)) {
		switch {
		case !strings.HasPrefix(key, prefix):
		case w.take(key):
			ops = append(ops, w.begin(t, user, oracle.Delete, key, ""))
		default:
			spared = append(spared, key)
		}
	}
	w.trace.note(t.by.m.name, "user %d: delete the tree %s, except for %v", user, prefix, spared)
	d, err := t.co.DeleteTree(t.by.ctx, coordinator.TreeDeletion{Prefix: prefix,
		Decide: func([]string) ([]string, error) { return spared, nil }})
	var answer oracle.Answer
	if err == nil {
		answer.Version = d.Version.String()
	}
	for _, op := range ops {
		w.end(t, op, err, answer)
	}
}

// disturbDeletion has other users meet a deletion that is about to begin. It may stop its gateway at any step, and restart or move
// what the nodes know of it.
func (w *world) disturbDeletion(rng *rand.Rand, g *gateway, key string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.disturbed {
		return
	}
	w.faults.Go(func() {
		w.crowd(rng, key)
		time.Sleep(exponential(rng, pick(rng, time.Millisecond, 4*w.plan.sync, 4*w.plan.slow)))
		if rng.IntN(2) == 0 && g.seize() {
			defer g.release()
			defer g.stop(rng.IntN(2) == 0)()
		}
		if rng.IntN(2) == 0 {
			pick(rng, restartAll, moveData, blink)(w, rng)
		}
		w.crowd(rng, pick(rng, w.plan.keys...))
		linger(rng, 20*time.Millisecond, time.Second, 4*time.Second)
	})
}

// stop kills or freezes a gateway that the caller has seized.
func (g *gateway) stop(kill bool) (back func()) {
	g.w.trace.note(g.name, "stops, killed: %v", kill)
	if kill {
		g.end()
		return g.start
	}
	g.pause()
	return g.resume
}

// standingDeletion says why a node's lists aren't free of recursive deletes; empty if they are.
func (p *nodeParts) standingDeletion() string {
	answer := make(chan wire.Response, 1)
	p.data.Handle(&wire.Request{Op: wire.OpList, Limit: 1}, func(resp wire.Response) { answer <- resp })
	switch resp := <-answer; {
	case resp.Status != wire.OK:
		return resp.Detail
	case len(resp.Report.DeletionIDs()) > 0:
		return fmt.Sprint("still applies the deletions ", resp.Report.DeletionIDs())
	}
	return ""
}
