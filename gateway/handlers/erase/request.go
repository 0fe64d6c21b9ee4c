package erase

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/handlers/history"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
)

const (
	pageLines = 1000
	// maxAttempts bounds the queries of a history whose start keeps moving.
	maxAttempts = 3
)

// prepare makes the request for the nodes, except for its transactions.
//
// It first has a quorum store the key's record again, under a version of the present. That decides each write whose
// outcome is unknown and each transaction under way, and replaces the old value of a replica that is behind. So no earlier
// value can become current afterwards. If Consul owns the key, ringkv's record is an old value too, and is deleted.
func (e *erasureRun) prepare(ctx context.Context, key string, now time.Time) error {
	floor := record.Version{HLC: record.At(now).HLC}
	if err := e.Store.Settle(ctx, key, floor); err != nil {
		return err
	}
	if e.DeleteOldCopy != nil {
		if err := e.DeleteOldCopy(ctx, key); err != nil {
			return err
		}
	}
	current, err := e.Store.Get(ctx, key, coordinator.ReadOptions{})
	if err != nil {
		return err
	}
	e.request = erasure.Request{Key: key, UpTo: record.Later(floor, current.Version)}
	if current.Exists() {
		e.request.Keep, e.traces.current = current.Known(), current.Value
	}
	e.traces.note(current, len(current.Value))
	return nil
}

// markErased replaces the key's tombstone with one that traces.note recognizes. It changes no key that has a value.
func (e *erasureRun) markErased(ctx context.Context) {
	// Store the mark even if the client has gone, since it will repeat the request. The store has a timeout of its own.
	ctx = record.AsCopy(context.WithoutCancel(ctx))
	_, _, err := e.Store.Change(ctx, e.request.Key, func(held record.Record) *record.Record {
		if held.Exists() {
			return nil
		}
		return &record.Record{Deleted: true, Lock: held.Lock}
	})
	if err != nil {
		e.Log.Warn("can't note that a key was erased, so a second erasure may not find its name", "key", e.request.Key,
			"error", err)
	}
}

// completeRequest adds the key's transactions to the request. That takes long if the key is busy, or a node hangs.
func (e *erasureRun) completeRequest(ctx context.Context) {
	if !e.findTransactions(ctx) { // the nodes have to read all decisions
		e.request.Transactions, e.request.KnownSince = nil, e.request.UpTo
		e.traces.value = e.traces.value || e.traces.sameSize
	}
	if e.traces.sameSize && !e.traces.value {
		e.traces.value = e.historyHasOtherValue(ctx)
	}
	if !e.request.Keep.IsZero() {
		e.versions.CompareAndSwap(0, 1)
	}
}

// findTransactions names the key's transactions in the request, as far back as its history reaches. It reports whether it
// could.
func (e *erasureRun) findTransactions(ctx context.Context) bool {
	since := record.Version{HLC: 1}
	for range maxAttempts {
		ids, err := e.transactionsSince(ctx, since)
		if err == nil {
			e.request.Transactions, e.request.KnownSince = slices.SortedFunc(maps.Keys(ids), record.Version.Compare), since
			return len(ids) <= erasure.MaxTransactions
		}
		tooOld, isTooOld := errors.AsType[*asof.TooOld](err)
		if !isTooOld {
			e.traces.historyErr = err
			return false
		}
		if tooOld.Since.IsZero() {
			return false
		}
		since = record.At(tooOld.Since)
		if since.After(e.request.UpTo) {
			return false
		}
	}
	return false
}

// transactionsSince returns the IDs of the transactions that the key's history names, or more than
// erasure.MaxTransactions of them. A transaction leaves a pending line on a quorum before it writes its decision.
func (e *erasureRun) transactionsSince(ctx context.Context, since record.Version) (map[record.Version]bool, error) {
	ids := map[record.Version]bool{}
	e.versions.Store(0)
	query := asof.Query{Key: e.request.Key, From: since, To: e.request.UpTo, Most: pageLines}
	for lines, err := range history.Pages(ctx, e.History, query) {
		if err != nil {
			return nil, err
		}
		for _, l := range lines {
			rec := record.Record{Version: l.Version, Origin: l.Origin, Deleted: l.Deleted, Lock: l.Lock}
			e.traces.note(rec, l.Size)
			if rec.Known() != e.request.Keep {
				e.traces.noteOld(l)
			}
			if !l.Deleted && l.Origin.IsZero() {
				e.versions.Add(1)
			}
			switch {
			case l.Lock == nil: // each record that a transaction writes has one
			case l.Lock.Pending.IsZero():
				ids[l.Version] = true
			default:
				ids[l.Lock.Pending] = true
			}
		}
		if len(ids) > erasure.MaxTransactions {
			break
		}
	}
	return ids, nil
}

// historyHasOtherValue reports whether history has, or may have, a value that differs from the current one. A client that
// has only written the secret again has not rotated it.
func (e *erasureRun) historyHasOtherValue(ctx context.Context) bool {
	query := asof.Query{Key: e.request.Key, From: e.request.KnownSince, To: e.request.UpTo, Values: true, Most: pageLines}
	isOther := func(l asof.Line) bool { return l.Size > 0 && !bytes.Equal(l.Value, e.traces.current) }
	for lines, err := range history.Pages(ctx, e.History, query) {
		if err != nil || slices.ContainsFunc(lines, isOther) {
			return true
		}
	}
	return false
}
