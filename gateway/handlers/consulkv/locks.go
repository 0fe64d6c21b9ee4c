package consulkv

import (
	"context"
	"net/http"
	"strconv"
	"sync"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file has the lock operations. The lock is part of the key's record (see record.Lock), and
// Consul only says whether a session lives. So releasing and checking a lock work without Consul. Nodes
// free the keys of sessions that have ended: see package repair. sessions.go says when Consul is asked.
//
// Without contention, the operations cost:
//
//	                           round trips to nodes   besides
//	?acquire of a free key     3, or 2 after a wait   one consistent read of the session in Consul for each attempt
//	?acquire of a held key     1                      two consistent reads of sessions, and no write
//	?release                   2                      two fsyncs
//	a fenced write             3                      two fsyncs
//	a plain PUT                2, or 3 if locked      one fsync, or two if locked
//	freeing a session's keys   3 for each key         four requests to Consul
//
// If the session's end deletes the key, its other writes take one more attempt and one lookup: see package lockholders.

// lock serves ?acquire and ?release, as a transaction of one operation.
func (s *server) lock(ctx context.Context, w http.ResponseWriter, q *query, key authz.Key, rec record.Record) error {
	op := &consul.KVTxnOp{Verb: consul.KVUnlock, Session: q.Get("release"), Key: rec.Key,
		Value: rec.Value, Flags: rec.Flags}
	if q.Has("acquire") {
		op.Verb, op.Session = consul.KVLock, q.Get("acquire")
		if err := checkRemoteExec(rec, op.Session); err != nil {
			return err
		}
	}
	t := &transaction{ops: consul.TxnOps{{KV: op}}, expires: rec.Expires, now: s.router.Now,
		client: q.client, keys: authz.Set{q.key: key}}
	if err := s.run(ctx, t); err != nil {
		return err
	}
	if len(t.failed) > 0 && !t.failed[0].isRefusal {
		return status500(httpapi.BadRequest, "raft apply failed: "+t.failed[0].What)
	}
	return answerJSON(w, q, http.StatusOK, strconv.AppendBool(nil, len(t.failed) == 0))
}

// acquire is transaction.step for a lock operation. set has the new value.
func (t *transaction) acquire(now, set record.Record, session string) (*record.Record, opFailure) {
	lock, alive := t.sessions[session]
	switch holder := now.Holder(); {
	case now.Delayed(t.now()):
		return nil, refusalf("failed to lock key %q due to lock delay", set.Key)
	case session == "":
		return nil, failuref("missing session")
	case !alive:
		return nil, failuref("invalid session %.128q", session)
	case holder == session:
		lock.Index = now.LockIndex()
	case holder == "":
		lock.Index = now.LockIndex() + 1
	default:
		return nil, refusalf("failed to lock key %q, lock is already held", set.Key)
	}
	set.Lock = &lock
	return replacement(now, set), opFailure{}
}

// release is transaction.step for an unlock operation, which also stores a value.
func release(now, set record.Record, session string) (*record.Record, opFailure) {
	switch {
	case session == "":
		return nil, failuref("missing session")
	case now.Holder() != session:
		return nil, refusalf("failed to unlock key %q, lock isn't held, or is held by another session", set.Key)
	}
	set.Lock = &record.Lock{Index: now.LockIndex()}
	return &set, opFailure{}
}

// checkSession returns why a check-session operation fails, if it does.
func checkSession(now record.Record, op *consul.KVTxnOp) opFailure {
	switch {
	case !now.Exists():
		return failuref("failed to check session, key %q doesn't exist", op.Key)
	case now.Holder() != op.Session:
		return failuref("failed session check for key %q, current session %q != %.64q", op.Key,
			now.Holder(), op.Session)
	}
	return opFailure{}
}

// A freedLock is the last lock that a blocking query has found free. Its client is about to acquire it, which then needs
// no further read before the ballot. That is only a hint, since the ballot reads the key, too.
type freedLock struct {
	mu      sync.Mutex
	key     string
	version record.Version
	at      time.Time
}

func (f *freedLock) note(key string, version record.Version) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.key != key || f.version != version { // all waiters find the same release
		f.key, f.version, f.at = key, version, time.Now()
	}
}

// take reports whether key was found free just now. It does so once, since only one client can win.
func (f *freedLock) take(key string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.key != key || time.Since(f.at) > time.Second {
		return false
	}
	f.at = time.Time{}
	return true
}

// prepareToAcquire frees the keys of the lock operations if their holders have ended. If a read shows that
// a single operation changes nothing, it is done, and no ballot disturbs the holder.
func (s *server) prepareToAcquire(ctx context.Context, t *transaction) (done bool, err error) {
	for _, op := range t.ops {
		if op.KV.Verb != consul.KVLock {
			continue
		}
		rec, err := s.freeIfEnded(ctx, t, t.keys[op.KV.Key])
		if err != nil {
			return false, err
		}
		if held := map[string]record.Record{op.KV.Key: rec}; len(t.ops) == 1 && len(t.apply(held)) == 0 {
			t.unconfirmed = held
			return true, nil
		}
	}
	return false, nil
}

// freeIfEnded frees a key if the session that holds it has ended, and returns what the key holds.
func (s *server) freeIfEnded(ctx context.Context, t *transaction, key authz.Key) (record.Record, error) {
	held, err := s.store.Get(ctx, key, consistent)
	if err != nil {
		return held, err
	}
	holder := held.Holder()
	if _, own := t.sessions[holder]; holder != "" && !own {
		if _, alive, err := s.Sessions.Look(ctx, holder); err != nil {
			return held, sessionError(err)
		} else if !alive {
			ctx := record.WithoutAuthor(ctx) // the session's end frees the key, and not this client
			held, err = s.store.Change(ctx, key, func(held record.Record) *record.Record {
				return held.AfterSessionEnd(holder, t.now())
			})
			return held, err
		}
	}
	return held, nil
}
