package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file keeps a lock from getting a second holder when -consul-keys changes, which moves no keys. An acquisition
// first looks for a holder in the store that had the key before:
//
//	new pin: look in ringkv ──► ringkv has no lock left ──► clear pin: don't look ──► former pin: look in Consul

const (
	lockInterval = 5 * time.Second // how often clearPin looks whether a lock has ended
	maxLockDelay = time.Minute     // as in Consul
)

// CheckAcquire returns an error if session couldn't acquire key in the store that had it before -consul-keys changed.
// Without a session, it checks a compare-and-set, by which a client may take a slot of a semaphore.
func (m *Migration) CheckAcquire(r *http.Request, key, session string) error {
	if m.ConsulKeys.Has(key) {
		return m.checkFreeInRingkv(r, key, session)
	} else if err := m.admit(r.Context()); err != nil {
		return err
	} else if err := m.checkPins(r.Context(), key); err != nil {
		return err
	}
	return m.checkFreeInConsul(r, key, session)
}

// isTaken reports whether the old copy of a key stands against CheckAcquire.
func (m *Migration) isTaken(ctx context.Context, value []byte, holder, session string) (bool, error) {
	if session != "" {
		return holder != "" && !strings.EqualFold(holder, session), nil
	}
	for _, id := range semaphoreHolders(value) {
		if _, alive, err := m.Sessions.Look(ctx, id); err != nil {
			return false, notReady("can't tell whether this semaphore has holders from before -consul-keys changed: %v", err)
		} else if alive {
			return true, nil
		}
	}
	return false, nil
}

// semaphoreHolders returns the sessions in the coordination key of a semaphore. Consul's client has them as the names
// of an object, and Consul's guide as an array.
func semaphoreHolders(value []byte) []string {
	var named struct{ Holders map[string]bool }
	if json.Unmarshal(value, &named) == nil {
		return slices.Collect(maps.Keys(named.Holders))
	}
	var listed struct{ Holders []string }
	_ = json.Unmarshal(value, &listed) // any other value names none
	return listed.Holders
}

func (m *Migration) checkFreeInRingkv(r *http.Request, key, session string) error {
	// The proxy refuses remote clients, who must not learn which keys are held.
	if t := m.seen.Load(); t != nil && t.ClearPins.Has(key) || !httpapi.FromLoopback(r) || len(key) > httpapi.MaxKey {
		return nil
	}
	l, err := m.awaitPins(r.Context())
	if err != nil || l.storeOf(key) == inConsul { // then ringkv has an old copy at most
		return err
	}
	rec, err := m.Store.Get(r.Context(), key, consistent)
	if err != nil {
		return withoutEffect("can't tell whether this lock is still held in ringkv: ", err)
	}
	taken, err := m.isTaken(r.Context(), rec.Value, rec.Holder(), session)
	if taken || session != "" && rec.Delayed(m.Router.Now()) {
		return notReady("this lock was acquired in ringkv before -consul-keys named it: stop its holders, and try " +
			"again when their sessions and lock delays have ended")
	}
	return err
}

// awaitPins returns the layout once Run has entered -consul-keys, and other programs have had time to see that.
func (m *Migration) awaitPins(ctx context.Context) (*layout, error) {
	l, err := m.read(ctx)
	if err != nil || l.table.Format == 0 { // see addPins
		return l, err
	}
	ctx, cancel := context.WithTimeout(ctx, httpapi.ConsulPatience)
	defer cancel()
	for l.pinnedSince.IsZero() && ctx.Err() == nil {
		l = m.after(ctx, l.replaced)
	}
	if poll.Pause(ctx, time.Until(l.pinnedSince.Add(leaseWait))); ctx.Err() != nil {
		return nil, notReady("this gateway hasn't entered its -consul-keys into %s yet, so ringkv could give this "+
			"lock to another session: try again, or see ringkv status", record.FoldersKey)
	}
	return l, nil
}

// after returns the latest layout when published is closed, or ctx is done.
func (m *Migration) after(ctx context.Context, published <-chan struct{}) *layout {
	select {
	case <-published:
	case <-ctx.Done():
	}
	return m.last.Load()
}

// clearPins marks this gateway's pins as clear, until ctx is done. From then on their locks don't need the nodes.
func (m *Migration) clearPins(ctx context.Context) {
	backoff := poll.Backoff{First: retryInterval, Last: time.Minute, Random: rand.Float64}
	for m.after(ctx, m.known); ctx.Err() == nil; {
		l := m.last.Load()
		pins := without(m.ConsulKeys, l.table.ClearPins)
		if len(pins) == 0 || l.pinnedSince.IsZero() || m.clearPin(ctx, pins[0]) == nil {
			m.after(ctx, l.replaced)
		} else { // acquisitions go on looking in ringkv, and report what fails
			poll.Pause(ctx, backoff.Next())
		}
	}
}

// clearPin waits until ringkv has no lock under a pin, and notes that in the table.
func (m *Migration) clearPin(ctx context.Context, pin string) error {
	l, err := m.awaitPins(ctx)
	if err != nil {
		return err
	}
	locked, err := m.locksUnder(ctx, l, pin, "")
	listed := time.Now()
	for err == nil && len(locked) > 0 {
		var rec record.Record
		if rec, err = m.Store.Get(ctx, locked[0], consistent); err == nil && rec.Locked(m.Router.Now()) {
			poll.Pause(ctx, lockInterval)
			err = ctx.Err()
		} else {
			locked = locked[1:]
		}
	}
	// The list lacks keys that were deleted with their sessions, and whose lock delays may be running.
	if poll.Pause(ctx, time.Until(listed.Add(maxLockDelay))); err != nil || ctx.Err() != nil {
		return cmp.Or(err, ctx.Err())
	}
	_, err = m.update(ctx, func(t *table) bool {
		// If the pin has ended meanwhile, ringkv may have new locks.
		stood := slices.Contains(t.Pins, pin) && m.last.Load().pinnedSince.Equal(l.pinnedSince)
		isNew := !slices.Contains(t.ClearPins, pin)
		t.ClearPins = append(t.ClearPins, pin)
		return stood && isNew
	})
	return err
}

// checkLocksLeftInRingkv refuses a release that would leave a lock behind because of a new pin. Afterwards it would
// pass for an old copy.
func (v *mover) checkLocksLeftInRingkv(ctx context.Context) error {
	if v.To != inConsul {
		return nil
	}
	for _, pin := range without(v.pinsBelow(v.Folder), v.seen.Load().ClearPins) {
		locked, err := v.locksUnder(ctx, v.layout, pin, v.Folder)
		for i := 0; i < len(locked) && err == nil; i++ {
			if v.noCopy || v.moves(locked[i]) {
				err = v.obstacle(refuseKey("the lock %s was acquired in ringkv before -consul-keys named it: stop "+
					"its holder, and start again when its session and its lock delay have ended", locked[i]))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// locksUnder returns the keys of a pin that are locked in ringkv, within a folder that overlaps the pin. For a suffix,
// it lists all names in the folder.
func (m *Migration) locksUnder(ctx context.Context, l *layout, pin, folder string) (locked []string, _ error) {
	mem := m.Router.Values().Open()
	defer mem.Close()
	prefix, _, _ := strings.Cut(pin, "*")
	prefix = max(prefix, folder) // the longer one
	scan, values := kv.Scanner{From: m.Store, Prefix: prefix}, kv.NewFetcher(m.Store, consistent, mem)
	scan.Omit = func(key string) bool { return !consulproxy.Keys{pin}.Has(key) || l.storeOf(key) == inConsul }
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, err
		}
		for rec, err := range values.Records(ctx, page.Keys) {
			if err != nil {
				return nil, err
			} else if rec.Locked(m.Router.Now()) {
				locked = append(locked, rec.Key)
			}
		}
	}
	return locked, nil
}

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

func (m *Migration) checkFreeInConsul(r *http.Request, key, session string) error {
	if t := m.seen.Load(); t == nil || !t.leftInConsul(key, m.Folders) || len(key) > httpapi.MaxKey {
		return nil
	}
	err := m.Router.May(r, access.Write, key)
	if err != nil && httpapi.ProblemOf(err).Outcome == httpapi.Forbidden {
		return nil // the handler refuses it in Consul's words
	}
	var old consul.KVPair
	if err == nil {
		old, err = m.readLeftInConsul(r, key)
	}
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
	pair, err := m.ReadConsulKey(r.Context(), key)
	if err != nil {
		return consul.KVPair{}, notReady("send a token that may write the key there, or let ringkv's own token read it "+
			"(%.150v)", err)
	}
	return *cmp.Or(pair, new(consul.KVPair)), nil
}
