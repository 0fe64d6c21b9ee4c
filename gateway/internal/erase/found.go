package erase

import (
	"context"
	"slices"

	"ringkv/gateway/erasure"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

// This file tells a key from a wrong name, for erasure.Progress.Found.
//
// An erased value leaves its line in the key's history, where a second erasure finds it. But some values are only in the
// nodes' files: those that are older than history, and those of a rollout's plan or an aborted transaction. After such a
// value, the erasure stores a tombstone under record.AsCopy, as a mark. The only other writer of such tombstones is an
// adoption, and history then has the value that it has deleted.

// traces is what a key's record and history show of it.
type traces struct {
	value       bool  // a value that isn't empty, and may be erased
	emptyValue  bool  // such as that of a folder's marker
	mark        bool  // a tombstone under record.AsCopy
	transaction bool  // a line of a transaction, which may have aborted
	historyErr  error // why the history couldn't be read, unless it is only too short
}

// note adds a record of the key, whose value has or had size bytes.
func (t *traces) note(rec record.Record, size int) {
	t.value = t.value || size > 0
	t.emptyValue = t.emptyValue || rec.Exists() && size == 0
	t.mark = t.mark || rec.Deleted && rec.Known().IsCopy()
	t.transaction = t.transaction || rec.Lock != nil
}

// hasValues reports whether the key has had a value that isn't empty. A mark beside an empty value may be an adoption's
// deletion of that.
func (t *traces) hasValues() bool { return t.value || t.mark && !t.emptyValue }

// runAndIdentify is run, and also says what the cluster has had under the key's name.
func (e *erasureRun) runAndIdentify(ctx context.Context) (erasure.Found, error) {
	err := e.run(ctx)
	rewrote := slices.ContainsFunc(e.progress().Nodes, func(n erasure.NodeProgress) bool { return n.Rewritten > 0 })
	if rewrote && !e.traces.value {
		e.markErased(ctx)
	}
	switch {
	case err != nil:
		return "", err
	case rewrote || e.traces.hasValues():
		return erasure.FoundValues, nil
	case e.traces.historyErr != nil:
		return "", httpapi.NotReady.WithDetail("no node has an old value under this name, but the history that shows whether " +
			"the name is right can't be read: erase again. The error: " + httpapi.ProblemOf(e.traces.historyErr).Detail)
	case e.traces.emptyValue || e.traces.transaction:
		return erasure.FoundName, nil
	case e.isHistoryLongEnough(ctx):
		return erasure.FoundNothing, nil
	}
	return erasure.FoundUnknown, nil
}

// isHistoryLongEnough reports whether the history that was read would show a key that was erased a moment ago.
func (e *erasureRun) isHistoryLongEnough(ctx context.Context) bool {
	since, upTo := e.request.KnownSince, e.request.UpTo
	if since == upTo { // no history was read
		return false
	}
	return upTo.Moment().Sub(since.Moment()) >= erasure.MinHistory || e.EmptyUntil(ctx, since.Moment())
}
