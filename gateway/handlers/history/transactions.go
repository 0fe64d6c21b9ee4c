package history

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file shows each transaction of several keys at its commit version, here 8, in all of its keys:
//
//	key a    8⁻  the old value, pending on 8     8  the new value
//	key b    8⁻  the old value, pending on 8                          9  a plain PUT
//
// The PUT came before the transaction could store b's new value, or its gateway had died. That value is
// only in the decision, from which the missing line is made.
//
// No transaction up to a query's From or Ceiling can slip past the query, either. To commit, it needs a
// pending line of each key on a quorum, and a node that has answered the query accepts no more of these: see
// node/replica/historyceiling.go. So the query finds the line, or the transaction aborts.

// Transactions is a Source that resolves the pending lines of another one. Those that it returns are
// pending on nothing, and each committed change has a line. It makes no request of its own for a page
// without pending lines. It is safe for concurrent use.
type Transactions struct {
	Source historyquery.Source
	// Outcome is coordinator.Coordinator.Outcome, which ends a transaction that is under way.
	Outcome func(context.Context, record.Version) (record.Verdict, map[string]record.Record, error)

	mu     sync.Mutex // guards what follows
	cached map[record.Version]decision
	bytes  int
}

// A decision has the new records of a transaction by key, and none if it has aborted.
type decision struct {
	changes map[string]record.Record
	erased  map[string]int // see record.DecodeOldChanges
	read    time.Time      // when it was read
}

const (
	// maxCachedBytes bounds the changes that are kept for later pages. Beyond it all are forgotten.
	maxCachedBytes = 16 << 20
	changeBytes    = 300 // what a cached change takes besides its key and value
)

// Changes implements Source.
func (t *Transactions) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	lines, next, err := t.Source.Changes(ctx, q)
	if err != nil || !slices.ContainsFunc(lines, isPending) {
		return lines, next, err
	}
	resolved, added := make([]asof.Line, 0, len(lines)), 0
	for i, l := range lines {
		id := historyquery.RecordOf(l).Pending()
		if !id.IsZero() {
			l.Lock = historyquery.RecordOf(l).WithPending(record.Version{}).Lock
		}
		resolved = append(resolved, l)
		// Nodes repeat a line at its Origin, from when the transaction hadn't begun. A line at the commit
		// version has the new value, or the old one after a rollback.
		if id.IsZero() || l.Version != record.BallotOf(id) || id.After(q.To) ||
			(i+1 < len(lines) && lines[i+1].Key == l.Key && lines[i+1].Version == id) {
			continue
		}
		outcome, err := t.decisionOf(ctx, id)
		if err != nil {
			return nil, nil, err
		}
		change, committed := outcome.changes[l.Key]
		if !committed {
			continue
		}
		if !id.After(q.From) {
			resolved = resolved[:len(resolved)-1]
		}
		l = lineOf(change, &q)
		if size, isErased := outcome.erased[l.Key]; isErased {
			l.Size, l.Damaged, l.Dropped = size, true, true
		}
		resolved, added = append(resolved, l), added+len(l.Value)
		// The next page must not begin with the nodes' own line of this change.
		end := q.Place(l)
		if (next != nil && next.Compare(end) < 0) || (added >= historyquery.MaxLookupBytes && i+1 < len(lines)) {
			return resolved, &end, nil
		}
	}
	return resolved, next, nil
}

func isPending(l asof.Line) bool { return l.Lock != nil && !l.Lock.Pending.IsZero() }

// lineOf returns the line that a node would answer q with, if it had stored rec.
func lineOf(rec record.Record, q *asof.Query) asof.Line {
	l := asof.Line{Key: rec.Key, Version: rec.Version, Origin: rec.Origin, Deleted: rec.Deleted,
		Expires: rec.Expires, Size: len(rec.Value), Lock: rec.Lock}
	if q.Values && !l.Deleted && (q.Largest == 0 || l.Size <= q.Largest) {
		// A part of the decision would keep all of it in memory.
		l.Type, l.Flags, l.Created, l.Value = []byte(rec.Type), rec.Flags, rec.Created, bytes.Clone(rec.Value)
	}
	return l
}

// decisionOf returns the outcome of a transaction.
func (t *Transactions) decisionOf(ctx context.Context, id record.Version) (decision, error) {
	t.mu.Lock()
	d, ok := t.cached[id]
	t.mu.Unlock()
	if ok && time.Since(d.read) < record.DecisionCacheAge {
		return d, nil
	}
	verdict, changes, err := t.Outcome(ctx, id)
	d = decision{changes: changes}
	if err == nil && (verdict == record.Finished || verdict == record.Forgotten) {
		d, err = t.readDeletedDecision(ctx, id, verdict == record.Finished)
	}
	if err != nil {
		return decision{}, err
	}
	d.read = time.Now()
	size := changeBytes
	for _, rec := range d.changes {
		size += changeBytes + len(rec.Key) + len(rec.Type) + len(rec.Value)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bytes += size; t.cached == nil || t.bytes > maxCachedBytes {
		t.cached, t.bytes = map[record.Version]decision{}, size
	}
	t.cached[id] = d
	return d, nil
}

// readDeletedDecision is decisionOf by the history of the decision. finished says that the transaction is
// known to have committed.
//
// A line that commits or aborts proves nothing, since only a minority may have accepted it. The proof
// is the tombstone with the transaction as its Origin. Nobody writes that before a commit, and a
// committed decision isn't forgotten before a quorum has stored it.
func (t *Transactions) readDeletedDecision(ctx context.Context, id record.Version, finished bool) (d decision, err error) {
	var value []byte
	q := asof.Query{Key: record.DecisionKey(id), From: id, To: asof.Never, Values: true, Most: pageSize}
	for lines, err := range Pages(ctx, t.Source, q) {
		if _, gone := errors.AsType[*asof.TooOld](err); gone {
			return d, errDecisionGone
		} else if err != nil {
			return d, err
		}
		for _, l := range lines {
			switch {
			case historyquery.RecordOf(l).Known() != id:
			case l.Deleted:
				finished = true
			case !l.Damaged:
				value = l.Value
			}
		}
		if finished && value != nil {
			break
		}
	}
	switch {
	case !finished:
		return d, nil
	case value == nil:
		return d, httpapi.Internal.WithDetail("a key was in a transaction at that time, whose new values " +
			"are damaged on all nodes that have them: ask for an earlier or a later time")
	}
	d.changes, d.erased, err = record.DecodeOldChanges(id, value)
	return d, err
}

var errDecisionGone = httpapi.Gone.WithDetail("a key was in a transaction at that time, whose outcome " +
	"is older than the retained history: ask for a later time")
