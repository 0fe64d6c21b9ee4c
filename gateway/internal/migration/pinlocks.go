package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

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
	pinned := m.ConsulKeys.Has(key)
	if pinned && m.datacenterOf(r) != "" && m.Datacenter() != "" { // see inDatacenter
		return nil
	} else if !pinned {
		if err := m.admit(r.Context()); err != nil {
			return err
		}
	}
	if err := m.awaitLease(r.Context()); err != nil {
		return withoutEffect("", err)
	} else if pinned {
		return m.checkFreeInRingkv(r, key, session)
	}
	t, err := m.recalledTable(r.Context())
	if err == nil && t != nil && t.Pins.Has(key) { // CheckPins may end that pin
		if err = m.CheckPins(r.Context(), key); err == nil {
			t, err = m.recalledTable(r.Context())
		}
	}
	if err != nil {
		return err
	}
	return m.checkFormerPins(r, t, key, session)
}

// acquisition reports whether an operation needs CheckAcquire, and with which session.
func acquisition(op *consul.KVTxnOp) (session string, acquires bool) {
	if op.Verb == consul.KVLock {
		return op.Session, true
	}
	return "", op.Verb == consul.KVCAS && record.IsSemaphoreKey(op.Key)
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
	if err != nil || l.wasReleased(key) {
		return err
	}
	return m.lookInRingkv(r, key, session)
}

func (m *Migration) lookInRingkv(r *http.Request, key, session string) error {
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

// wasReleased reports whether ringkv has an old copy of key at most. The first entry of a folder says nothing of its
// pinned keys.
func (l *layout) wasReleased(key string) bool {
	_, entry, _ := l.owners.of(key)
	return entry.isReleased()
}

// awaitPins returns the layout once Run has entered -consul-keys, and other programs have had time to see that.
func (m *Migration) awaitPins(ctx context.Context) (*layout, error) {
	l, err := m.read(ctx)
	if _, refused := errors.AsType[*hiddenKey](err); refused { // Run enters the pins all the same
		if t := m.seen.Load(); len(without(m.ConsulKeys, t.Pins)) == 0 {
			return newLayout(t, nil), m.outlastLeases(ctx, t)
		}
	}
	if err != nil || l.table.Format == 0 { // see addPins
		return l, err
	}
	entering, cancel := context.WithTimeout(ctx, httpapi.ConsulPatience)
	defer cancel()
	for l.pinnedSince.IsZero() && entering.Err() == nil {
		l = m.after(entering, l.replaced)
	}
	if l.pinnedSince.IsZero() {
		return nil, notReady("this gateway hasn't entered its -consul-keys into %s yet, so ringkv could give this "+
			"lock to another session: try again, or see ringkv status", record.FoldersKey)
	}
	return l, m.outlastLeases(ctx, l.table)
}

// after returns the latest layout when published is closed, or ctx is done.
func (m *Migration) after(ctx context.Context, published <-chan struct{}) *layout {
	select {
	case <-published:
	case <-ctx.Done():
	}
	return m.last.Load()
}

// keepClear marks one of this gateway's pins as clear, until ctx is done. From then on its locks don't need the nodes.
func (m *Migration) keepClear(ctx context.Context, pin string) {
	backoff := poll.Backoff{First: retryInterval, Last: time.Minute, Random: rand.Float64}
	for m.after(ctx, m.known); ctx.Err() == nil; {
		l := m.last.Load()
		if slices.Contains(l.table.ClearPins, pin) || l.pinnedSince.IsZero() || m.clearPin(ctx, pin) == nil {
			m.after(ctx, l.replaced)
		} else { // acquisitions go on looking in ringkv, and report what fails
			poll.Pause(ctx, backoff.Next())
		}
	}
}

// isInUse reports whether ringkv's record is a lock or a semaphore that some session holds, or may hold.
func (m *Migration) isInUse(ctx context.Context, rec *record.Record) bool {
	if locked := rec.Locked(m.Router.Now()); locked || !record.IsSemaphoreKey(rec.Key) {
		return locked
	}
	taken, err := m.isTaken(ctx, rec.Value, "", "")
	return taken || err != nil
}

// clearPin waits until ringkv has no lock under a pin, and notes that in the table.
func (m *Migration) clearPin(ctx context.Context, pin string) error {
	l, err := m.awaitPins(ctx)
	if err != nil {
		return err
	}
	locked, example, err := m.locksUnder(ctx, l, pin, "")
	if example != "" {
		m.Log.Warn("-consul-keys hides keys that ringkv has from the clients of /v1/: copy them into Consul if they are "+
			"needed. ringkv export has them", "entry", pin, "example", example)
	}
	listed := time.Now()
	for err == nil && len(locked) > 0 {
		var rec record.Record
		if rec, err = m.Store.Get(ctx, locked[0], consistent); err == nil && m.isInUse(ctx, &rec) {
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
		locked, _, err := v.locksUnder(ctx, v.layout, pin, v.Folder)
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
// it lists all names in the folder. example is the first of its keys, locked or not.
func (m *Migration) locksUnder(ctx context.Context, l *layout, pin, folder string) (locked []string, example string, _ error) {
	mem := m.Router.Values().Open()
	defer mem.Close()
	prefix, _, _ := strings.Cut(pin, "*")
	prefix = max(prefix, folder) // the longer one
	scan, values := kv.Scanner{From: m.Store, Prefix: prefix}, kv.NewFetcher(m.Store, consistent, mem)
	scan.Omit = func(key string) bool { return !consulproxy.Keys{pin}.Has(key) || l.wasReleased(key) }
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, "", err
		}
		for rec, err := range values.Records(ctx, page.Keys) {
			if err != nil {
				return nil, "", err
			} else if example = cmp.Or(example, rec.Key); m.isInUse(ctx, rec) {
				locked = append(locked, rec.Key)
			}
		}
	}
	return locked, example, nil
}
