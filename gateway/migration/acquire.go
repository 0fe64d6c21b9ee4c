package migration

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file keeps a lock from getting a second holder when -consul-keys changes. Such a change moves no keys, so an
// acquisition first looks for a holder in the store that had the key before:
//
//	new pin: look in ringkv ──► ringkv has no lock left ──► clear pin: don't look ──► former pin: look in Consul
//
// A pin is an entry of -consul-keys. See Pins, ClearPins and FormerPins in ownership.Table for its three states.

// ExpectAcquire renews the lease in the background, so that a CheckAcquire that follows needn't wait for it.
func (m *Migration) ExpectAcquire() { m.follower.ExpectWrite() }

// CheckAcquire returns an error if key is still held or in its lock delay in the store that had it before -consul-keys
// changed. The given session must not acquire the key then. If session is empty, the request is a compare-and-set of
// the key that lists a semaphore's holders, by which a client may join those holders.
func (m *Migration) CheckAcquire(r *http.Request, key, session string) error {
	ctx := r.Context()
	if m.follower.Current().Pin(key) == ownership.PinnedHere {
		return m.checkAcquirePinned(r, key, session)
	}
	if _, err := m.View(ctx); err != nil {
		return err
	}
	if err := m.follower.AwaitLease(ctx); err != nil {
		return httpapi.WithoutEffect("", err)
	}
	view, err := m.follower.ReconciledView(ctx)
	if err == nil && view.IsPinned(key) {
		// checkPin either refuses the key, or finds that its pin has ended. In that case the ownership table has
		// changed, so the view has to be loaded again.
		if _, err = m.checkPin(ctx, view, key); err == nil {
			view, err = m.follower.ReconciledView(ctx)
		}
	}
	if err != nil {
		return err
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

// checkAcquirePinned does the work of CheckAcquire for a key of this gateway's -consul-keys: before Consul grants the
// lock, it looks for a holder in ringkv.
func (m *Migration) checkAcquirePinned(r *http.Request, key, session string) error {
	if m.isForOtherDatacenter(r) {
		// Skip the check for a lock holder here. The key belongs to another datacenter, so forwardToDatacenter checks
		// the request against the ownership table of that datacenter.
		return nil
	}
	if err := m.follower.AwaitLease(r.Context()); err != nil {
		return httpapi.WithoutEffect("", err)
	}
	// Skip the check for a holder in ringkv if the pin is clear, or if the key is too long for ringkv. Also skip it for
	// clients on other machines: the proxy to Consul refuses them, and they must not learn which keys are held.
	if m.follower.Current().Table.ClearPins.Has(key) || !httpapi.FromLoopback(r) || len(key) > httpapi.MaxKey {
		return nil
	}
	view, err := m.follower.AwaitOwnPins(r.Context())
	// If the key's folder has moved back to Consul, ringkv has only an outdated copy of the lock.
	if err != nil || view.EntryOf(key).IsReleased() {
		return err
	}
	return m.checkFreeInRingkv(r, key, session)
}

// checkFormerPins does the work of CheckAcquire for a key that no gateway pins at present. If the key matches a former
// pin, it looks for a holder in the store that doesn't own the key.
func (m *Migration) checkFormerPins(r *http.Request, view *ownership.View, key, session string) error {
	if !view.LeftInConsul(key) && !view.LeftInRingkv(key) || len(key) > httpapi.MaxKey {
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
	if session == "" {
		return m.follower.IsSemaphoreHeld(ctx, value)
	}
	return holder != "" && !strings.EqualFold(holder, session), nil
}

// checkFreeInRingkv returns an error if another session holds key in ringkv, or if its lock delay is running there.
func (m *Migration) checkFreeInRingkv(r *http.Request, key, session string) error {
	rec, err := m.opt.Store.Get(r.Context(), key, consistent)
	if err != nil {
		return httpapi.WithoutEffect("can't tell whether this lock is still held in ringkv: ", err)
	}
	held, err := m.isHeldByOther(r.Context(), rec.Value, rec.Holder(), session)
	if held || session != "" && rec.Delayed(m.router.Now()) {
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
	isDenied := errors.Is(err, consulapi.ErrHidden) || err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden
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

// acquireInConsul wraps the handler forward, which sends a lock acquisition for a pinned key to Consul. The wrapper
// repeats CheckAcquire before the client gets the response, because the pin may have ended meanwhile: a gateway that
// shuts down goes on serving after it has deregistered, and other gateways then drop its pins.
func (m *Migration) acquireInConsul(key, session string, forward httpapi.Handler) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		return checkAfterWrite(w, r, forward, func() error { return m.CheckAcquire(r, key, session) })
	}
}
