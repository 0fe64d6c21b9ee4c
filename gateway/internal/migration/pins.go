package migration

import (
	"context"
	"net/http"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/ownership"
)

// This file routes requests under /v1/ for pinned keys. A gateway forwards the keys of its own -consul-keys to Consul.
// Nodes and all other gateways refuse them.

var errPinned = httpapi.NotSupported.WithDetail("these keys are in Consul, by the -consul-keys of another gateway: " +
	"ask that one, or give all gateways the same flag. ringkv status names those that differ")

// CurrentView returns the latest view without waiting, for package consulkv. Whether a key is ownership.PinnedHere
// depends only on the flag, so that answer is right even before the table is known.
func (m *Migration) CurrentView() *ownership.View { return m.follower.Current() }

// ViewOfPins is View for package pins. It first tries to end the pins that no running gateway has any more.
func (m *Migration) ViewOfPins(ctx context.Context) (*ownership.View, error) {
	if _, err := m.View(ctx); err != nil {
		return nil, err
	}
	return m.follower.TryDropPins(ctx), nil
}

// ServePinned has forward send Consul a request for a key of this gateway's -consul-keys. For an acquisition, the caller
// must have called CheckAcquire before.
func (m *Migration) ServePinned(w http.ResponseWriter, r *http.Request, key string, forward httpapi.Handler) error {
	if !httpapi.FromLoopback(r) {
		return forward(w, r) // forward refuses remote clients, so nothing has to be checked
	}
	op := opOf(r, key)
	if session, acquires := acquisition(op); acquires {
		forward = m.acquireInConsul(key, session, forward)
	}
	return m.forwardToDatacenter(w, r, consul.TxnOps{{KV: op}}, forward)
}

// CheckPins returns an error if only other gateways pin key, so that their clients see Consul's value, and not ringkv's.
// The request must have waited for a view before.
func (m *Migration) CheckPins(ctx context.Context, key string) error {
	_, err := m.checkPin(ctx, m.follower.Current(), key)
	return err
}

// checkPin refuses a key that only other gateways pin. If no running gateway has that pin any more, it ends the pin
// instead. It returns the view by which the request goes on.
func (m *Migration) checkPin(ctx context.Context, view *ownership.View, key string) (*ownership.View, error) {
	if view.Pin(key) == ownership.PinnedElsewhere {
		view = m.follower.DropPins(ctx)
	}
	if view.Pin(key) == ownership.PinnedElsewhere {
		return nil, errPinned
	}
	return view, nil
}

// nameLeftOutPins sets the header that tells the client of a list, or of a recursive delete, which pinned keys with the
// prefix it leaves out.
func (m *Migration) nameLeftOutPins(w http.ResponseWriter, r *http.Request, view *ownership.View, prefix string) {
	// Where Consul owns the folder, Consul serves the list, and includes the pinned keys.
	pins := slices.DeleteFunc(view.PinsBelow(prefix), func(pin string) bool {
		start, _, _ := strings.Cut(pin, "*")
		return !view.Entering && !view.Locate(ownership.Prefix(max(start, prefix))).InRingkv
	})
	if len(pins) == 0 {
		return
	}
	client, err := m.router.Client(r)
	if err == nil {
		_, err = client.AuthorizePrefix(r.Context(), access.Read, prefix, nil)
	}
	if err == nil {
		httpapi.SetLeftOut(w, pins)
	}
}
