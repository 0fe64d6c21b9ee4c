package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/oracle"
)

// allKeys is a prefix of every key.
const allKeys = "k"

// A listKind is a way to list keys.
type listKind int

const (
	paged      listKind = iota // in pages, with values
	cached                     // through /v1/kv/, if the target is a gateway
	separated                  // in pages, only the first key of each subfolder
	ofSnapshot                 // in pages of the nodes' snapshots, with pauses
	streamed                   // through /watch/; only waiters do that
)

var errSkipped = &coordinator.Error{Err: errors.New("skipped"), NoEffect: true}

// list lists all keys, in pages of limit keys. Each key counts as a read, as far as it may have one
// more operation. taken has one already; the judge, as a user, takes none.
func (w *world) list(t *target, user int, taken string, limit int, kind listKind) {
	var ops []running
	for _, key := range w.plan.keys {
		if user == users || key == taken || w.take(key) {
			ops = append(ops, w.begin(t, user, oracle.Get, key, "listed"))
		}
	}
	var keys []coordinator.Listed
	var err error
	switch {
	case kind == cached && t.api != nil:
		keys, _, err = w.getFolder(t.by.ctx, t, "")
	case kind == separated:
		keys, err = listAll(t.by.ctx, t.co, limit, coordinator.ReadOptions{Separator: w.plan.separator()})
	case kind == ofSnapshot:
		keys, err = w.listSnapshot(t, allKeys, min(limit, 2), 10*time.Millisecond)
	default:
		keys, err = listAll(t.by.ctx, t.co, limit, coordinator.ReadOptions{Values: true})
	}
	if err == nil {
		w.count(&w.lists)
	}
	found := w.listed(keys)
	for _, op := range ops {
		if err == nil && kind == separated && w.plan.isSkipped(op.key, keys) {
			w.end(t, op, errSkipped, oracle.Answer{})
		} else {
			w.end(t, op, err, found[op.key])
		}
	}
}

// summingAll returns req so that a node sums up all tombstones, however few, and even those that are still on their
// way. Users write so often that few tombstones get old by themselves.
func summingAll(req *wire.Request) *wire.Request {
	if req.List.SumBefore.IsZero() {
		return req
	}
	ahead := *req
	ahead.List.SumBefore = record.At(time.Now().Add(time.Hour))
	ahead.List.UpTo = cmp.Or(req.List.UpTo, wire.Behind(req.Key)) // with a range, nodes don't ask if sums are worth it
	return &ahead
}

// listed returns what a list says of each of its keys.
func (w *world) listed(keys []coordinator.Listed) map[string]oracle.Answer {
	found := map[string]oracle.Answer{}
	for _, k := range keys {
		found[k.Key] = oracle.Answer{Value: w.valueOf(k.Version), Found: true,
			Version: k.Version.String()}
		if k.Record != nil && string(k.Record.Value) != w.valueOf(k.Version) {
			w.fail("a list has %q at %s as %q", k.Key, k.Version, k.Record.Value)
		}
	}
	return found
}

// listAll returns all keys. It asks for so many at a time.
func listAll(ctx context.Context, co *coordinator.Coordinator, limit int, opt coordinator.ReadOptions) (
	keys []coordinator.Listed, err error,
) {
	for after := ""; ; {
		page, err := co.List(ctx, allKeys, after, limit, opt)
		keys = append(keys, page.Keys...)
		if after = page.Next; after == "" || err != nil {
			return keys, err
		}
	}
}

// listSnapshot returns the keys of a snapshot with their records, which half of the lists read one by one. The mean pause
// after each page leaves time for writes and faults.
func (w *world) listSnapshot(t *target, prefix string, limit int, pause time.Duration) (keys []coordinator.Listed, _ error) {
	ctx, rng := t.by.ctx, w.random(fmt.Sprint("snapshot ", w.serial()))
	opt := coordinator.ReadOptions{Snapshot: coordinator.NewSnapshot(prefix), Values: rng.IntN(2) == 0}
	defer opt.Snapshot.Close()
	for after := ""; ; {
		page, err := t.co.List(ctx, prefix, after, limit, opt)
		if err != nil {
			return nil, err
		}
		time.Sleep(exponential(rng, pause))
		for _, k := range page.Keys {
			if k.Record == nil {
				rec, err := t.co.Get(ctx, k.Key, opt)
				if err != nil {
					return nil, err
				}
				k.Record = &rec
			}
			if k.Key <= after || k.Record.Known() != k.Version {
				w.fail("a snapshot lists %q at %s behind %q, and reads it at %s", k.Key, k.Version, after, k.Record.Known())
			}
			keys, after = append(keys, k), k.Key
		}
		if after = page.Next; after == "" {
			w.count(&w.snapshots)
			return keys, nil
		}
	}
}

// countSnapshotPage counts an answer that is a page of a snapshot.
func (n *network) countSnapshotPage(req *wire.Request, resp *wire.Response) {
	o := req.List.Snapshot
	if o == nil || o.Step != wire.ReadSnapshot || resp.Report == nil {
		return
	}
	n.snapshotPages.Add(1)
	if !o.Merged.IsEmpty() {
		n.mergedPages.Add(1)
	}
}

// A snapshotEffort is how much some runs have read of snapshots.
type snapshotEffort struct {
	lists       int // complete ones of listSnapshot
	pages       int // that nodes have sent
	mergedPages int // those with slots on which no quorum agrees
}

func (e *snapshotEffort) add(w *world) {
	e.lists += w.snapshots
	e.pages += int(w.net.snapshotPages.Load())
	e.mergedPages += int(w.net.mergedPages.Load())
}

// count counts one more.
func (w *world) count(n *int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	*n++
}

// sending notes the value of a record that is on its way. Lists name versions alone.
func (w *world) sending(rec *record.Record) {
	if !rec.Exists() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sent[rec.Known()] = string(rec.Value)
}

func (w *world) valueOf(v record.Version) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sent[v]
}
