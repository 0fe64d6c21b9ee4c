package mover

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file fences off the writes of earlier movers. Such a write may arrive long after its mover has died, when
// another mover has already switched the folder. The fence is one key in Consul, called the mover key: each write to
// Consul is conditional on that key's index, and each write to ringkv is first recorded in its value.

// fenceTries bounds how often a new mover tries its compare-and-set of the key in Consul that fences off earlier
// movers. An earlier mover that is still running can make that fail once or twice.
const fenceTries = 5

// takeFence makes sure that no write of an earlier mover takes effect from now on.
func (m *mover) takeFence(ctx context.Context) (err error) {
	for range fenceTries {
		found, readErr := consulapi.GetAll[consul.KVPair](ctx, m.agent, consulapi.KeyURL(m.MoverKey))
		if readErr != nil {
			return m.moverKeyError(readErr)
		}
		// Check that the ownership table still has this move. The check must follow the read of the mover key, on whose
		// index the compare-and-set below depends. If another mover takes over after the check and writes the mover
		// key, that compare-and-set fails, so this mover never overwrites the note of its successor.
		if err := m.confirm(ctx); err != nil {
			return err
		}
		var last ownership.MoverNote
		if len(found) > 0 {
			last = ownership.DecodeMoverNote(&found[0])
		}
		m.fence = last.Index
		// Check now whether Consul was restored to a snapshot. The evidence is the value of the mover key in Consul,
		// which this mover is about to overwrite.
		if last.ShowsConsulRestore(m.view.Table) {
			// The error is ignored, because the next request for a released folder detects Consul's restore again.
			_ = m.HandleConsulRestore(ctx, m.view.Table, last)
			return refuse("Consul has gone back to a snapshot from before a release: see ringkv folders")
		}
		if err := m.settle(ctx, last.InFlight); err != nil {
			return err
		}
		if err = m.writeNote(ctx, nil); !errors.Is(err, errTakenOver) {
			break
		}
	}
	if err == nil && m.isAdoption() && m.fence >= consulkv.FirstIndex {
		return errIndexTooHigh
	}
	return err
}

// settle makes an earlier mover's writes of the given keys fail, if they are still in flight. It stores each key in
// ringkv again, unchanged, by a new ballot, after which the replicas refuse the earlier mover's lower ballot.
func (m *mover) settle(ctx context.Context, keys []string) error {
	var alone []string
	for some := range slices.Chunk(keys, maxBatchedKeys) {
		batch := coordinator.Batch{Keys: some, Decide: func(_ int, held record.Record) *record.Record { return unchanged(held) }}
		for i, result := range m.Store.ChangeBatch(ctx, batch) {
			if result.Err != nil {
				alone = append(alone, some[i])
			}
		}
	}
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(concurrentWrites)
	for _, key := range alone {
		writes.Go(func() error {
			_, _, err := m.Store.Change(ctx, key, unchanged)
			return err
		})
	}
	return writes.Wait()
}

// unchanged returns the record that stores held again, so that clients see no change.
func unchanged(held record.Record) *record.Record {
	held.Origin, held.Deleted = held.Known(), !held.Exists()
	return &held
}

// writeNote writes m.note, this mover's progress, to the mover key in Consul. It fails if another mover has written
// that key since this mover last did. inFlight are the keys that this mover is about to write to ringkv.
func (m *mover) writeNote(ctx context.Context, inFlight []string) error {
	m.note.ID, m.note.InFlight = m.ID, inFlight
	m.note.Writes++
	value, err := json.Marshal(m.note)
	if err != nil {
		return err
	}
	m.fence, err = m.agent.Txn(ctx,
		&consul.KVTxnOp{Verb: consul.KVCAS, Key: m.MoverKey, Index: m.fence, Value: value})
	m.hasNote = err == nil
	return m.moverKeyError(fencedTxnError(err, nil))
}

// noteEnd records in Consul who owns each folder after the move. If that fails and the ownership table is lost later,
// an operator may have to declare who owns the moved folder.
func (m *mover) noteEnd(ctx context.Context, t *ownership.Table) {
	if !m.hasNote {
		return
	}
	m.note.Folders = t.Folders
	if err := m.writeNote(ctx, m.note.InFlight); err != nil && !errors.Is(err, errTakenOver) {
		m.Log.Warn("can't note the end of a move in Consul", "folder", m.Folder, "error", err)
	}
}

// moverKeyError tells the operator which permission is missing, if err says that Consul has denied access to
// m.MoverKey.
func (m *mover) moverKeyError(err error) error {
	if err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		return httpapi.Forbidden.WithDetail("a move needs a token with key:write on " + m.MoverKey +
			" in Consul: set CONSUL_HTTP_TOKEN to an operator's token")
	}
	return err
}

// fencedTxn runs a transaction in Consul, unless another mover has taken over.
func (m *mover) fencedTxn(ctx context.Context, ops ...*consul.KVTxnOp) (index uint64, err error) {
	check := &consul.KVTxnOp{Verb: consul.KVCheckIndex, Key: m.MoverKey, Index: m.fence}
	ops = append([]*consul.KVTxnOp{check}, ops...)
	index, err = m.agent.Txn(ctx, ops...)
	return index, fencedTxnError(err, ops)
}

// fencedTxnError explains why Consul has rolled back a mover's transaction. The transaction's first operation must be
// the check that no other mover has taken over.
func fencedTxnError(err error, ops []*consul.KVTxnOp) error {
	refused, ok := errors.AsType[*consulapi.Rollback](err)
	switch {
	case !ok:
		return err
	case refused.IsDenied():
		return httpapi.Forbidden.WithDetail("Consul refuses the token: " + refused.What)
	case refused.OpIndex == 0:
		return errTakenOver
	case strings.Contains(refused.What, "index is stale") && refused.OpIndex > 0 && refused.OpIndex < len(ops):
		return refuseKey("%s has just changed in Consul, so a client may still use it there: point that client at a "+
			"gateway", ops[refused.OpIndex].Key)
	case len(refused.DelayedOps()) > 0 || strings.Contains(refused.What, "invalid session"):
		return refuse("a session has just ended, so its lock can't move: start again, as a rule after 15 seconds. "+
			"Consul says: %s", refused.What)
	}
	return refuse("Consul refuses a write: %s", refused.What)
}
