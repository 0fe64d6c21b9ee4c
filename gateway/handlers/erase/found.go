package erase

import (
	"context"
	"slices"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/record"
)

// This file tells a key from a wrong name, for erasure.Progress.Found.
//
// An erased value leaves its line in the key's history, where a second erasure finds it. But some values are only in the
// nodes' files: those that are older than history, and those of a rollout's plan or an aborted transaction. After such a
// value, the erasure stores a tombstone under record.AsCopy, as a mark. The only other writer of such tombstones is an
// adoption, and history then has the value that it has deleted.

// traces is what a key's record and history show of it.
type traces struct {
	current     []byte // the value that stays
	value       bool   // an old value that isn't empty, and may be erased
	sameSize    bool   // an old value that may equal the current one
	emptyValue  bool   // such as that of a folder's marker
	mark        bool   // a tombstone under record.AsCopy
	transaction bool   // a line of a transaction, which may have aborted
	historyErr  error  // why the history couldn't be read, unless it is only too short
}

// noteOld adds a line of the key's history that isn't about its current value.
func (t *traces) noteOld(l asof.Line) {
	if l.Size > 0 && l.Size == len(t.current) && !l.Damaged {
		t.sameSize = true
	} else if l.Size > 0 {
		t.value = true
	}
}

// note adds a record of the key, whose value has or had size bytes.
func (t *traces) note(rec record.Record, size int) {
	t.emptyValue = t.emptyValue || (rec.Exists() && size == 0)
	t.mark = t.mark || (rec.Deleted && rec.Known().IsCopy())
	t.transaction = t.transaction || rec.Lock != nil
}

// hasValues reports whether the key has had an old value that isn't empty. A mark beside an empty value may be an adoption's
// deletion of that.
func (t *traces) hasValues() bool { return t.value || (t.mark && !t.emptyValue) }

// runAndIdentify is run, and also says what the cluster has had under the key's name.
func (e *erasureRun) runAndIdentify(ctx context.Context) (erasure.Found, error) {
	err := e.run(ctx)
	rewrote := slices.ContainsFunc(e.progress().Nodes, func(n erasure.NodeProgress) bool { return n.Rewritten > 0 })
	hasCurrent := len(e.traces.current) > 0
	if rewrote && !e.traces.value && !hasCurrent {
		e.markErased(ctx)
	}
	if err == nil && e.CheckConsul != nil {
		err = e.CheckConsul(ctx, e.agent, e.request.Key, e.traces.current)
	}
	switch {
	case err != nil:
		return "", err
	case (rewrote && !e.traces.sameSize) || e.traces.hasValues():
		return erasure.FoundValues, nil
	case e.traces.historyErr != nil:
		return "", httpapi.NotReady.WithDetail("no node has an old value under this name, but the history that shows whether " +
			"the name is right can't be read: erase again. The error: " + httpapi.ProblemOf(e.traces.historyErr).Detail)
	case hasCurrent:
		return erasure.FoundCurrent, nil
	case e.traces.emptyValue || e.traces.transaction:
		return erasure.FoundName, nil
	}
	return erasure.FoundNothing, nil
}
