package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file keeps a lock from getting a second holder under a former pin (see ownership.Patterns). The end of a pin has
// moved no keys, so an acquisition first looks for a holder in the store that doesn't own the key.

// ExpectAcquire renews the lease in the background, so that a CheckAcquire that follows needn't wait for it.
func (m *Migration) ExpectAcquire() { m.follower.ExpectWrite() }

// CheckAcquire returns an error if key is still held or in its lock delay in the store that had it before its pin
// ended. The given session must not acquire the key then. If session is empty, the request is a compare-and-set of
// the key that lists a semaphore's holders, by which a client may join those holders.
func (m *Migration) CheckAcquire(r *http.Request, key, session string) error {
	ctx := r.Context()
	if _, err := m.View(ctx); err != nil {
		return err
	}
	if err := m.follower.AwaitLease(ctx); err != nil {
		return httpapi.WithoutEffect("", err)
	}
	view, err := m.follower.ReconciledView(ctx)
	if err != nil {
		return err
	}
	if view.IsPinned(key) {
		return errPinned
	}
	return m.checkFormerPins(r, view, key, session)
}

// acquisition reports whether op may acquire a lock or a place in a semaphore. For a lock, it also returns the session.
func acquisition(op *consul.KVTxnOp) (session string, acquires bool) {
	if op.Verb == consul.KVLock {
		return op.Session, true
	}
	return "", op.Verb == consul.KVCAS && record.IsSemaphoreKey(op.Key)
}

// checkFormerPins looks for a holder in the store that doesn't own key, if the key matches a former pin.
func (m *Migration) checkFormerPins(r *http.Request, view *ownership.View, key, session string) error {
	if (!view.LeftInConsul(key) && !view.LeftInRingkv(key)) || len(key) > httpapi.MaxKey {
		return nil
	}
	if err := m.router.May(r, authz.Write, key); err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		// The client may not write the key. Return no error, so that the request goes on to the handler of the write,
		// which refuses it with Consul's own message for a missing permission.
		return nil
	} else if err != nil {
		return err
	} else if view.LeftInRingkv(key) {
		return m.checkFreeInRingkv(r, key, session)
	}
	// Wait for other processes' leases of the ownership table before looking for a holder in Consul. The pin may have
	// ended just now, and a gateway that doesn't know that yet can have Consul grant the lock until its lease expires.
	if err := m.follower.OutlastLeases(r.Context(), view.Table); err != nil {
		return err
	}
	return m.checkFreeInConsul(r, key, session)
}

// isHeldByOther reports whether a key with the given value and holder is held by a session other than session. If
// session is empty, the key is a semaphore's coordination key, and any live session in its value counts.
func (m *Migration) isHeldByOther(ctx context.Context, value []byte, holder, session string) (bool, error) {
	if session != "" {
		return holder != "" && !strings.EqualFold(holder, session), nil
	}
	for _, id := range semaphoreHolders(value) {
		_, alive, err := m.opt.Sessions.Look(ctx, id)
		if err != nil {
			return false, httpapi.NotReadyf("can't tell whether this semaphore has holders from the time of -consul-keys: %v", err)
		}
		if alive {
			return true, nil
		}
	}
	return false, nil
}

// semaphoreHolders returns the sessions in the value of a semaphore's coordination key. Consul's Go client stores them
// as the names of an object, and Consul's guide to semaphores as an array.
func semaphoreHolders(value []byte) []string {
	var named struct{ Holders map[string]bool }
	if json.Unmarshal(value, &named) == nil {
		return slices.Collect(maps.Keys(named.Holders))
	}
	var listed struct{ Holders []string }
	_ = json.Unmarshal(value, &listed) // a value of any other form has no holders
	return listed.Holders
}

// checkFreeInRingkv returns an error if another session holds key in ringkv, or if its lock delay is running there.
func (m *Migration) checkFreeInRingkv(r *http.Request, key, session string) error {
	rec, err := m.opt.Store.Get(r.Context(), key, consistent)
	if err != nil {
		return httpapi.WithoutEffect("can't tell whether this lock is still held in ringkv: ", err)
	}
	held, err := m.isHeldByOther(r.Context(), rec.Value, rec.Holder(), session)
	if held || (session != "" && rec.Delayed(m.router.Now())) {
		return httpapi.NotReadyf("this lock was acquired in ringkv before -consul-keys named it: stop its holders, and try " +
			"again when their sessions and lock delays have ended")
	}
	return err
}

// checkFreeInConsul returns an error if another session holds key in Consul, or if its lock delay is running there.
func (m *Migration) checkFreeInConsul(r *http.Request, key, session string) error {
	old, err := m.readLeftInConsul(r, key)
	var delayed []string
	if err == nil && session != "" && old.Session == "" {
		delayed, err = m.agentFor(r).DelayedKeys(r.Context(), []string{key})
	}
	// If Consul has denied permission, go on as if the key had no lock delay. Such a denial can only come from
	// DelayedKeys, which needs write permission in Consul to detect a lock delay.
	if err != nil && httpapi.ProblemOf(err).Outcome != httpapi.Forbidden {
		return httpapi.WithoutEffect("can't tell whether this lock is still held in Consul, where -consul-keys kept it: ", err)
	} else if len(delayed) > 0 {
		return httpapi.NotReadyf("this lock has just lost its session in Consul, where -consul-keys kept it: try again when " +
			"its lock delay has passed, as a rule after 15 seconds")
	}
	held, err := m.isHeldByOther(r.Context(), old.Value, old.Session, session)
	if held {
		return httpapi.NotReadyf("another session holds this lock in Consul, where -consul-keys kept it: stop its holders, " +
			"or delete the key at a Consul agent, with -http-addr")
	}
	return err
}

// readLeftInConsul reads a key from Consul with the client's token. If Consul denies that, it tries this process's own
// token, because a client that -trust admits may have no token.
func (m *Migration) readLeftInConsul(r *http.Request, key string) (consul.KVPair, error) {
	var pair *consul.KVPair
	var err error
	if consulapi.FitsPath(key) {
		var found []*consul.KVPair
		found, err = consulapi.GetAll[*consul.KVPair](r.Context(), m.agentFor(r), consulapi.KeyURL(key))
		if len(found) > 0 {
			pair = found[0]
		}
	} else {
		pair, err = m.agentFor(r).Get(r.Context(), key)
	}
	isDenied := errors.Is(err, consulapi.ErrHidden) || (err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden)
	if !isDenied {
		return *cmp.Or(pair, new(consul.KVPair)), err
	}
	// Use this process's own token only if the key can stand in a path. Consul redirects a name such as a/../b to its
	// clean path, which may be another API route, and the token must not be sent there.
	if consulapi.FitsPath(key) {
		pair, err = m.opt.Own.Get(r.Context(), key, consul.QueryOptions{})
	}
	if err != nil {
		return consul.KVPair{}, httpapi.NotReadyf("send a token that may write the key there, or let ringkv's own token "+
			"read it (%.150v)", err)
	}
	return *cmp.Or(pair, new(consul.KVPair)), nil
}
