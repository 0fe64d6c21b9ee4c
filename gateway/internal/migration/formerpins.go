package migration

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

// This file keeps a lock that was acquired in Consul from getting a second holder in ringkv when its pin ends.

// endPins notes pins as former ones. They stay so for good, since ringkv's own token may not list their keys in Consul.
func (t *table) endPins(pins consulproxy.Keys, now time.Time) {
	t.ClearPins = without(t.ClearPins, pins)
	for _, pin := range pins {
		t.noteFormerPin(pin, t.Folders.lastTurn(), now.UTC())
	}
}

func (t *table) noteFormerPin(pin string, turn int, until time.Time) {
	if t.FormerPins == nil {
		t.FormerPins = map[string]int{}
	}
	if t.PinsUntil == nil {
		t.PinsUntil = map[string]time.Time{}
	}
	t.FormerPins[pin], t.PinsUntil[pin] = turn, until
}

// wasPinned reports whether a former pin has key.
func (t *table) wasPinned(key string) bool {
	return consulproxy.Keys(slices.Collect(maps.Keys(t.FormerPins))).Has(key)
}

// PinnedUntil implements httpapi.Owners.
func (m *Migration) PinnedUntil(name string, isPrefix bool) (until time.Time) {
	t := m.seen.Load()
	if t == nil {
		return until
	}
	for pin, ended := range t.PinsUntil {
		keys := consulproxy.Keys{pin}
		if ended.After(until) && (keys.Has(name) || isPrefix && len(keys.Below(name)) > 0) {
			until = ended
		}
	}
	return until
}

// leftInConsul reports whether ringkv has got key by the end of a pin. A later adoption has brought its lock along.
func (t *table) leftInConsul(key string, flag Folders) bool {
	for pin, turn := range t.FormerPins {
		if (consulproxy.Keys{pin}).Has(key) {
			if _, entry, _ := t.Folders.of(key); entry.Turn <= turn && (entry.In != inConsul || !inAny(flag, key)) {
				return true
			}
		}
	}
	return false
}

// checkLockLeftInConsul refuses a release that would take a lock from a holder that checkFreeInConsul protects. Either
// copy may be nil.
func (v *mover) checkLockLeftInConsul(theirs *consul.KVPair, ours *record.Record) error {
	if theirs == nil || theirs.Session == "" || isMoversLock(theirs) ||
		ours != nil && strings.EqualFold(theirs.Session, ours.Holder()) ||
		!v.seen.Load().leftInConsul(theirs.Key, v.Folders) {
		return nil
	}
	return refuseKey("the lock %s is still held in Consul, where -consul-keys kept it: stop its holder, or delete the "+
		"key in Consul", theirs.Key)
}

// leftInRingkv reports whether key may have a lock from before its former pin, in a folder that has never moved.
func (t *table) leftInRingkv(key string) bool {
	_, entry, _ := t.Folders.of(key)
	return entry.In == inConsul && entry.Turn == 0 && t.wasPinned(key)
}

// checkFormerPins is CheckAcquire for a key that no gateway pins now.
func (m *Migration) checkFormerPins(r *http.Request, t *table, key, session string) error {
	if t == nil || !t.leftInConsul(key, m.Folders) && !t.leftInRingkv(key) || len(key) > httpapi.MaxKey {
		return nil
	}
	if err := m.Router.May(r, access.Write, key); err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		return nil // the handler refuses it in Consul's words
	} else if err != nil {
		return err
	} else if t.leftInRingkv(key) {
		return m.lookInRingkv(r, key, session)
	}
	if err := m.outlastLeases(r.Context(), t); err != nil { // the pin may have just ended: see acquireInConsul
		return err
	}
	return m.checkFreeInConsul(r, key, session)
}

func (m *Migration) checkFreeInConsul(r *http.Request, key, session string) error {
	old, err := m.readLeftInConsul(r, key)
	var delays []string
	if err == nil && session != "" && old.Session == "" {
		delays, err = m.agentFor(r).delayed(r.Context(), []string{key})
	}
	if err != nil && httpapi.ProblemOf(err).Outcome != httpapi.Forbidden { // only the lock delay needs a right to write
		return withoutEffect("can't tell whether this lock is still held in Consul, where -consul-keys kept it: ", err)
	} else if len(delays) > 0 {
		return notReady("this lock has just lost its session in Consul, where -consul-keys kept it: try again when its " +
			"lock delay has passed, as a rule after 15 seconds")
	}
	taken, err := m.isTaken(r.Context(), old.Value, old.Session, session)
	if taken {
		return notReady("another session holds this lock in Consul, where -consul-keys kept it: stop its holders, or " +
			"delete the key in Consul")
	}
	return err
}

// readLeftInConsul reads a key with the client's token. A client of -trust may have none, and then ringkv's own is tried.
func (m *Migration) readLeftInConsul(r *http.Request, key string) (consul.KVPair, error) {
	var found []consul.KVPair
	err := m.agentFor(r).get(r.Context(), keyURL(key), &found)
	if len(found) > 0 {
		return found[0], err
	} else if err == nil || httpapi.ProblemOf(err).Outcome != httpapi.Forbidden {
		return consul.KVPair{}, err
	}
	var pair *consul.KVPair
	if keyURL(key).RawPath == "" { // Consul would redirect ringkv's token to the clean path, which may be no key's
		pair, err = m.Own.Get(r.Context(), key, consul.QueryOptions{})
	}
	if err != nil {
		return consul.KVPair{}, notReady("send a token that may write the key there, or let ringkv's own token read it "+
			"(%.150v)", err)
	}
	return *cmp.Or(pair, new(consul.KVPair)), nil
}

// acquireInConsul has forward pass on a request that CheckAcquire has admitted, and repeats the check before the client
// gets Consul's response. The pin may have ended meanwhile: a gateway that shuts down serves on after its deregistration.
func (m *Migration) acquireInConsul(key, session string, forward httpapi.Handler) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		return checkAfter(w, r, forward, func() error { return m.CheckAcquire(r, key, session) })
	}
}
