package fakeconsul

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"
)

const maxTxnOps = 128

var (
	writeVerbs = []api.KVOp{api.KVSet, api.KVCAS, api.KVLock, api.KVUnlock, api.KVDelete, api.KVDeleteCAS,
		api.KVDeleteTree}
	readVerbs = []api.KVOp{api.KVGet, api.KVGetOrEmpty, api.KVGetTree, api.KVCheckIndex, api.KVCheckSession,
		api.KVCheckNotExists}
)

func isWrite(op api.KVTxnOp) bool { return slices.Contains(writeVerbs, op.Verb) }

// A conflict is the error of a write whose condition doesn't hold. Under /v1/kv/, its response is false.
type conflict string

func (c conflict) Error() string { return string(c) }

func conflictf(format string, args ...any) error { return conflict(fmt.Sprintf(format, args...)) }

// A failedOp is an operation that has rolled back its transaction.
type failedOp struct {
	position int
	err      error
}

func (c *Consul) txn(r *request) response {
	var in api.TxnOps
	if len(r.body) > maxBodySize {
		return bodyTooLarge(r, "txn_max_req_len")
	} else if err := json.Unmarshal(r.body, &in); err != nil {
		return failure(http.StatusBadRequest, "Failed to parse body: %v", err)
	} else if len(in) > maxTxnOps {
		return failure(http.StatusRequestEntityTooLarge, "Transaction contains too many operations (%d > %d)",
			len(in), maxTxnOps)
	}
	var ops []api.KVTxnOp
	for _, op := range in {
		if op == nil || op.KV == nil {
			return c.unsupported(r, "an operation on anything but keys")
		}
		ops = append(ops, *op.KV)
	}
	type result struct{ KV entry }
	var out struct {
		Results []result
		Errors  []api.TxnError
	}
	entries, failed := c.transact(ops)
	status := http.StatusConflict
	if len(failed) == 0 {
		status, out.Results = http.StatusOK, []result{}
	}
	for _, e := range entries {
		out.Results = append(out.Results, result{e})
	}
	for _, f := range failed {
		out.Errors = append(out.Errors, api.TxnError{OpIndex: f.position, What: f.err.Error()})
	}
	return response{status: status, value: out, isTxnRead: !slices.ContainsFunc(ops, isWrite)}
}

// transact applies all operations or none. Like Consul, it goes on after a failed operation, and reports all failures.
func (c *Consul) transact(ops []api.KVTxnOp) (results []entry, failed []failedOp) {
	for i, op := range ops {
		if err := c.precheck(op); err != nil {
			failed = append(failed, failedOp{i, err})
		}
	}
	if len(failed) > 0 {
		return nil, failed
	}
	keys := c.keys.clone()
	for i, op := range ops {
		entries, err := c.apply(&keys, op)
		if err != nil {
			failed = append(failed, failedOp{i, err})
		}
		results = append(results, entries...)
	}
	if len(failed) > 0 {
		return nil, failed
	}
	if keys.index != c.keys.index {
		c.keys = keys
		c.keysChanged.broadcast()
	}
	return results, nil
}

// precheck makes the checks that Consul's leader makes for all operations before it applies any.
func (c *Consul) precheck(op api.KVTxnOp) error {
	switch {
	case op.Key == "" && op.Verb != api.KVDeleteTree:
		return errors.New("Must provide key")
	case !isWrite(op) && !slices.Contains(readVerbs, op.Verb):
		return fmt.Errorf("unknown KV operation: %s", op.Verb)
	case op.Verb == api.KVLock && time.Now().Before(c.lockDelays[op.Key]):
		return conflictf("failed to lock key %q due to lock delay", op.Key)
	}
	return nil
}

// apply runs one operation on keys, and returns its results. Only the results of the three gets have values.
func (c *Consul) apply(keys *keyStore, op api.KVTxnOp) ([]entry, error) {
	old, found := keys.entries.Get(op.Key)
	if err := c.checkCondition(op, old, found); err != nil {
		return nil, err
	}
	// Consul resets LockIndex on a plain write, even though the session keeps the lock.
	next := entry{Key: op.Key, Value: op.Value, Flags: op.Flags, Session: old.Session}
	result := old
	switch op.Verb {
	case api.KVGet, api.KVGetOrEmpty:
		if !found {
			result = entry{Key: op.Key, Flags: op.Flags, Session: op.Session, ModifyIndex: op.Index}
		}
		return []entry{result}, nil
	case api.KVGetTree:
		return withPrefix(keys.entries, op.Key), nil
	case api.KVCheckNotExists:
		return nil, nil
	case api.KVDelete, api.KVDeleteCAS:
		keys.delete(op.Key, c.index)
		return nil, nil
	case api.KVDeleteTree:
		keys.deleteTree(op.Key, c.index)
		return nil, nil
	case api.KVSet, api.KVCAS:
		result = keys.put(next, c.index)
	case api.KVLock:
		next.Session, next.LockIndex = op.Session, old.LockIndex
		if old.Session != op.Session {
			next.LockIndex++
		}
		result = keys.put(next, c.index)
	case api.KVUnlock:
		next.Session, next.LockIndex = "", old.LockIndex
		result = keys.put(next, c.index)
	}
	result.Value = nil
	return []entry{result}, nil
}

// checkCondition returns why op fails on the entry old, in Consul's words.
func (c *Consul) checkCondition(op api.KVTxnOp, old entry, found bool) error {
	switch verb, key := op.Verb, op.Key; {
	case verb == api.KVCAS && old.ModifyIndex != op.Index:
		return conflictf("failed to set key %q, index is stale", key)
	case verb == api.KVDeleteCAS && found && old.ModifyIndex != op.Index:
		return conflictf("failed to delete key %q, index is stale", key)

	case (verb == api.KVLock || verb == api.KVUnlock) && op.Session == "":
		return errors.New("missing session")
	case verb == api.KVLock && c.sessions[op.Session] == nil:
		return fmt.Errorf("invalid session %q", op.Session)
	case verb == api.KVLock && old.Session != "" && old.Session != op.Session:
		return conflictf("failed to lock key %q, lock is already held", key)
	case verb == api.KVUnlock && old.Session != op.Session:
		return conflictf("failed to unlock key %q, lock isn't held, or is held by another session", key)

	case verb == api.KVGet && !found:
		return fmt.Errorf("key %q doesn't exist", key)
	case verb == api.KVCheckNotExists && found:
		return fmt.Errorf("key %q exists", key)
	case verb == api.KVCheckIndex && !found:
		return fmt.Errorf("failed to check index, key %q doesn't exist", key)
	case verb == api.KVCheckIndex && old.ModifyIndex != op.Index:
		return fmt.Errorf("failed index check for key %q, current modify index %d != %d",
			key, old.ModifyIndex, op.Index)
	case verb == api.KVCheckSession && !found:
		return fmt.Errorf("failed to check session, key %q doesn't exist", key)
	case verb == api.KVCheckSession && old.Session != op.Session:
		return fmt.Errorf("failed session check for key %q, current session %q != %q", key, old.Session, op.Session)
	}
	return nil
}
