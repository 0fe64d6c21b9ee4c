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
	"ringkv/hashring/poll"
)

// This file keeps a lock that was acquired in Consul from getting a second holder in ringkv when its pin ends.

// endPins notes pins as former ones. They stay so for good, since ringkv's own token may not list their keys in Consul.
func (t *table) endPins(pins consulproxy.Keys) {
	if t.ClearPins = without(t.ClearPins, pins); t.FormerPins == nil {
		t.FormerPins = map[string]int{}
	}
	for _, pin := range pins {
		t.FormerPins[pin] = t.Folders.lastTurn()
	}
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
	return entry.In == inConsul && entry.Turn == 0 && consulproxy.Keys(slices.Collect(maps.Keys(t.FormerPins))).Has(key)
}

// checkFormerPins is CheckAcquire for a key that no gateway pins now.
func (m *Migration) checkFormerPins(r *http.Request, key, session string) error {
	t := m.seen.Load()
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
	poll.Pause(r.Context(), time.Until(t.decoded.Add(leaseWait))) // the pin may have just ended: see AcquireInConsul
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
		pair, err = m.ReadConsulKey(r.Context(), key)
	}
	if err != nil {
		return consul.KVPair{}, notReady("send a token that may write the key there, or let ringkv's own token read it "+
			"(%.150v)", err)
	}
	return *cmp.Or(pair, new(consul.KVPair)), nil
}

// AcquireInConsul has forward pass on a request that CheckAcquire has admitted, and repeats the check before the client
// gets Consul's response. The pin may have ended meanwhile: a gateway that shuts down serves on after its deregistration.
func (m *Migration) AcquireInConsul(w http.ResponseWriter, r *http.Request, key, session string,
	forward httpapi.Handler) error {
	checked := &checkedWriter{to: w, header: http.Header{}, check: func() error { return m.CheckAcquire(r, key, session) }}
	if err := forward(checked, r); checked.err == nil {
		return err
	}
	return unknownOutcome(httpapi.ProblemOf(checked.err).Detail)
}

// A checkedWriter discards a successful response unless check passes at its start.
type checkedWriter struct {
	to     http.ResponseWriter
	header http.Header
	check  func() error
	begun  bool
	err    error // the result of check
}

func (c *checkedWriter) Header() http.Header { return c.header }

func (c *checkedWriter) WriteHeader(status int) {
	if c.begun || status < http.StatusOK {
		return
	}
	if c.begun = true; status == http.StatusOK {
		c.err = c.check()
	}
	if c.err == nil {
		maps.Copy(c.to.Header(), c.header)
		c.to.WriteHeader(status)
	}
}

func (c *checkedWriter) Write(b []byte) (int, error) {
	if c.WriteHeader(http.StatusOK); c.err != nil {
		return len(b), nil // an error would make the proxy abort the connection
	}
	return c.to.Write(b)
}

// Written is for httpapi.Begun.
func (c *checkedWriter) Written() bool { return c.begun }

// Flush keeps http.ResponseController from beginning a response that is discarded.
func (c *checkedWriter) Flush() {}

// Unwrap is for http.ResponseController, by which handlers set read deadlines.
func (c *checkedWriter) Unwrap() http.ResponseWriter { return c.to }
