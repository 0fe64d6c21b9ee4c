package migration

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/access"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/httpapi"
)

// This file makes -consul-keys a fact of the cluster, so that a lock can't be taken in both stores. A gateway enters
// its flag into the table, and all other programs refuse those keys under /v1/. An entry, a pin, ends when no running
// gateway has it.

// dissentInterval is how often a program may ask Consul for the gateways' flags or the table's copy, and how long that may take.
const dissentInterval = time.Second

var errPinned = httpapi.NotSupported.WithDetail("these keys are in Consul, by the -consul-keys of another gateway: " +
	"ask that one, or give all gateways the same flag. ringkv status names those that differ")

// without returns the entries of a that b lacks.
func without(a, b consulproxy.Keys) consulproxy.Keys {
	return slices.DeleteFunc(slices.Clone(a), func(entry string) bool { return slices.Contains(b, entry) })
}

// IsPinned reports whether some gateway keeps key in Consul. Such keys never move.
func (m *Migration) IsPinned(key string) bool {
	t := m.seen.Load()
	return m.ConsulKeys.Has(key) || t != nil && t.Pins.Has(key)
}

// pinnedByOthers reports whether only other gateways keep key in Consul.
func (m *Migration) pinnedByOthers(key string) bool { return m.IsPinned(key) && !m.ConsulKeys.Has(key) }

// CheckPins returns an error if this program would look for key in ringkv, and other gateways in Consul.
func (m *Migration) CheckPins(ctx context.Context, key string) error {
	if !m.pinnedByOthers(key) {
		return nil
	}
	if m.dropPins(ctx); m.pinnedByOthers(key) {
		return errPinned
	}
	return nil
}

// Pins returns this gateway's -consul-keys, and the pins that only others have.
func (m *Migration) Pins() (own, others consulproxy.Keys) {
	if t := m.seen.Load(); t != nil {
		others = without(t.Pins, m.ConsulKeys)
	}
	return m.ConsulKeys, others
}

// pinsBelow returns the pins that select some of the keys with a prefix.
func (m *Migration) pinsBelow(prefix string) []string {
	return slices.Concat(m.Pins()).Below(prefix)
}

// notePins has a request for all keys with a prefix name the pins whose keys it leaves out.
func (m *Migration) notePins(w http.ResponseWriter, r *http.Request, prefix string) {
	l := m.last.Load()
	pins := slices.DeleteFunc(m.pinsBelow(prefix), func(pin string) bool { // Consul's part of the list has them
		start, _, _ := strings.Cut(pin, "*")
		return l != nil && !l.locate([]span{{max(start, prefix), true}}).ringkv
	})
	if len(pins) == 0 {
		return
	}
	client, err := m.Router.Client(r)
	if err == nil {
		_, err = client.AuthorizePrefix(r.Context(), access.Read, prefix, nil)
	}
	if err == nil {
		httpapi.SetLeftOut(w, pins)
	}
}

// checkOthersPins refuses a move that has left keys out because of another gateway's pin. That ends with its gateway,
// and then nobody would look for them in the old store.
func (v *mover) checkOthersPins() error {
	pins := without(v.seen.Load().Pins, v.ConsulKeys).Below(v.Folder)
	if len(pins) == 0 {
		return nil
	}
	return v.obstacle(refuse("only some gateways have %s in -consul-keys, so the move would leave those keys behind: "+
		"give all gateways the same flag. ringkv status names those that differ", quoted(pins[0], longName)))
}

// addPins enters -consul-keys into the table.
func (m *Migration) addPins(ctx context.Context, t *table) error {
	if len(without(m.ConsulKeys, t.Pins)) == 0 || t.Format == 0 { // 0: the key has a client's value
		return nil
	}
	_, err := m.update(ctx, func(t *table) bool {
		missing := without(m.ConsulKeys, t.Pins)
		t.Pins = append(t.Pins, missing...)
		return len(missing) > 0
	})
	if err != nil {
		return fmt.Errorf("enter -consul-keys into the table of folders: %w", err)
	}
	return nil
}

// dropPins removes the pins that this gateway lacks, if all running gateways have its flags. After an error they stay.
// A gateway that starts meanwhile sees the change, and enters its pins again.
func (m *Migration) dropPins(ctx context.Context) {
	// A node leaves this to gateways: they may all be restarting.
	if t := m.seen.Load(); t == nil || len(without(t.Pins, m.ConsulKeys)) == 0 || m.IsNode {
		return
	}
	m.dropping.Lock()
	defer m.dropping.Unlock()
	if time.Since(m.askedAt) < dissentInterval {
		return
	}
	defer func() { m.askedAt = time.Now() }()
	asking, cancel := context.WithTimeout(ctx, dissentInterval)
	defer cancel()
	if others, err := m.Dissenters(asking); err != nil || len(others) > 0 {
		return
	}
	ctx, cancel = context.WithTimeout(ctx, dissentInterval)
	defer cancel()
	// The read publishes whatever has come of the update.
	var ended consulproxy.Keys
	if _, err := m.update(ctx, func(t *table) bool {
		ended = without(t.Pins, m.ConsulKeys)
		t.endPins(ended, m.Router.Now())
		t.Pins = m.ConsulKeys
		return len(ended) > 0
	}); err == nil && len(ended) > 0 {
		m.Log.Warn("entries have left -consul-keys, so clients now see what ringkv has under them, which may be old: "+
			"import Consul's keys if they are needed", "entries", ended)
	}
	_, _ = m.read(ctx)
}
