package simulation

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/node/highwater"
	"ringkv/node/store"
	"ringkv/node/store/disk/faulty"
	"ringkv/node/store/jsonstore"
)

// This file has the high-water marks of package highwater, and the fault that they are for. Every run checks that no
// intact disk is refused.

var withSnapshots = flag.Bool("snapshots", false,
	"restore snapshots of disks in each run that has faults, not only in two of five")

// planSnapshots adds the fault to some plans. Their marks rise more often, since faults last for half a minute at most.
func (w *world) planSnapshots() {
	if rng := w.random("snapshots"); w.slips == nil && (rng.IntN(5) < 2 || *withSnapshots) {
		w.plan.marks = pick(rng, 100*time.Millisecond, time.Second)
		w.plan.kinds = append(w.plan.kinds, kind{"restore a snapshot", restoreSnapshot},
			kind{"restore a snapshot", restoreSnapshot})
	}
}

// A restoredDisk is a snapshot that is older than its node's mark.
type restoredDisk struct {
	consulLife int         // of the Consul that has that mark
	refused    atomic.Bool // the node has found out
}

// restoreSnapshot takes a snapshot of a disk, and starts the node on it once the mark has passed it. Afterwards the
// node gets an empty disk if that loses nothing, and otherwise the intact one, as an original that follows its clone.
func restoreSnapshot(w *world, rng *rand.Rand) {
	n, release := takeNode(w, rng)
	if n == nil {
		return
	}
	defer release()
	before, snapshot := n.look(), n.disk.Load().Clone()
	if before == nil {
		return
	}
	taken, err := n.newestOn(snapshot)
	restored := new(restoredDisk)
	w.stir()
	if err != nil || !eventually(5*time.Second, func() (passed bool) {
		passed, restored.consulLife = w.consul.markIsAfter(n, taken)
		return passed
	}) || n.look() != before { // it has left meanwhile
		return
	}
	emptied := rng.IntN(2) == 0 && w.maySpare(n)
	if emptied {
		w.lose(n)
	}
	n.kill(rng, rng.IntN(2) == 0)
	intact := n.disk.Swap(snapshot)
	n.restored.Store(restored)
	n.newEra()
	w.trace.note(n.name, "is restored from a snapshot of version %v", taken)
	n.again(rng)
	w.stir()
	eventually(3*time.Second, restored.refused.Load) // Consul may be out of reach
	n.kill(rng, true)
	n.restored.Store(nil)
	n.disk.Store(intact)
	if n.newEra(); emptied {
		n.wipe()
	}
	n.again(rng)
}

// newestOn returns the newest version on a copy of the node's disk.
func (n *node) newestOn(d *faulty.Disk) (record.Version, error) {
	st, err := jsonstore.Open(d.Clone(), jsonstore.Options{Node: n.name, Disk: n.diskID(), Manual: true, Now: n.now})
	if err != nil {
		return record.Version{}, err
	}
	return st.MaxVersion(), st.Close()
}

// serveUnlessOutdated does what keepMark of kvnode does. If the disk passes, it calls listen and runs the tasks. It
// returns at once, so that faults go on while the node waits for Consul.
func (n *node) serveUnlessOutdated(p *process, parts *nodeParts, local *agent, listen func(), tasks ...func() error) {
	restored := n.restored.Load()
	options := highwater.Options{
		ID: n.name, Disk: parts.diskID, Marks: agentMarks{local, restored},
		MaxVersion: parts.store.MaxVersion, HasData: store.HasSlots(parts.store), Left: parts.controller.Left(),
		Placement: func() *placement.Document {
			if view := parts.source.View(); view != nil && parts.source.Displaced() == nil {
				return view.Document()
			}
			return nil
		},
		Log: slog.New(slog.DiscardHandler), Interval: n.w.plan.marks,
		Random: n.w.random(fmt.Sprint("marks ", n.name, p.life)).Float64,
	}
	if restored != nil { // a node that gives up waiting for Consul may break any promise
		options.HasData, options.StartWait = true, time.Hour
	}
	keeper := highwater.New(options)
	refuse := func(err error) error {
		if err == nil || !n.endOf(p) {
			return nil
		}
		n.w.trace.note(n.name, "is refused: %v", err)
		if restored != nil {
			restored.refused.Store(true)
		} else if n != n.w.clone.Load() {
			return fmt.Errorf("its intact disk is refused: %w", err)
		}
		return nil
	}
	p.apart(func() error {
		if err := keeper.Check(p.ctx); err != nil || !p.alive() {
			return refuse(err)
		}
		listen()
		p.apart(append(tasks, func() error { return refuse(keeper.Run(p.ctx)) })...)
		if restored != nil {
			return errors.New("it serves from a snapshot that is older than its mark")
		}
		return nil
	})
}

// A storedMark is the value of a node's key in Consul.
type storedMark struct {
	value    []byte
	modified uint64
}

// markIsAfter reports whether the mark of the node's disk is later than v, and which life of Consul says so.
func (c *consul) markIsAfter(n *node, v record.Version) (after bool, life int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, text, _ := strings.Cut(string(c.now.marks[n.name].value), `"`+n.diskID()+`":"`)
	text, _, _ = strings.Cut(text, `"`)
	mark, err := record.ParseVersion(text)
	return err == nil && mark.After(v), c.life
}

// agentMarks is the highwater.Marks of a process.
type agentMarks struct {
	agent    *agent
	restored *restoredDisk
}

// call runs f in Consul, between the two ways of a request.
func (a agentMarks) call(ctx context.Context, f func(c *consul) error) error {
	cl, name := a.agent.client(), a.agent.by.m.name
	if err := cl.reach(ctx, subject{from: name, to: "consul", key: "mark"}); err != nil {
		return err
	}
	cl.c.mu.Lock()
	err := f(cl.c)
	cl.c.mu.Unlock()
	if err != nil {
		return err
	}
	return cl.reach(ctx, subject{from: "consul", to: name, key: "mark"})
}

// Get implements highwater.Marks.
func (a agentMarks) Get(ctx context.Context, id string) (value []byte, modified uint64, err error) {
	err = a.call(ctx, func(c *consul) error {
		if a.restored != nil && a.restored.consulLife != c.life { // nothing is promised if both go back
			return errAway
		}
		value, modified = c.now.marks[id].value, c.now.marks[id].modified
		return nil
	})
	return value, modified, err
}

// Replace implements highwater.Marks.
func (a agentMarks) Replace(ctx context.Context, id string, value []byte, modified uint64) error {
	return a.call(ctx, func(c *consul) error {
		if c.now.marks[id].modified == modified {
			c.changeLocked(func(next *catalog) {
				next.marks = map[string]storedMark{}
				maps.Copy(next.marks, c.now.marks)
				if next.marks[id] = (storedMark{value, next.index}); value == nil {
					delete(next.marks, id)
				}
			})
		}
		return nil
	})
}
