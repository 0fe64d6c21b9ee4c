package migration

import (
	"context"
	"net/http"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
)

// This file routes requests under /v1/ for pinned keys, which are those that some gateway has in -consul-keys. A
// gateway forwards the keys of its own flag to Consul. Nodes, and gateways whose flag lacks those keys, refuse them.

var errPinned = httpapi.NotSupported.WithDetail("these keys are in Consul, by the -consul-keys of another gateway: " +
	"ask that one, or give all gateways the same flag. ringkv status names those that differ")

// CurrentView returns the latest view without waiting. Before the ownership table has been read,
// the view can only tell whether this gateway's own -consul-keys pins a key.
func (m *Migration) CurrentView() *ownership.View { return m.follower.Current() }

// ViewOfPins returns the view from which package pins reports the pins. It first tries to remove the pins that no
// running gateway has in -consul-keys any more.
func (m *Migration) ViewOfPins(ctx context.Context) (*ownership.View, error) {
	if _, err := m.View(ctx); err != nil {
		return nil, err
	}
	return m.follower.TryDropPins(ctx), nil
}

// ServePinned serves a request for a key of this gateway's -consul-keys by calling forward, which sends it to Consul.
// For a lock acquisition, the caller must have called CheckAcquire before.
func (m *Migration) ServePinned(w http.ResponseWriter, r *http.Request, key string, forward httpapi.Handler) error {
	if !httpapi.FromLoopback(r) {
		// The client is on another machine. forward, the proxy to Consul, refuses such clients, so there is no need to
		// check locks or owners first.
		return forward(w, r)
	}
	op := opOf(r, key)
	if session, acquires := acquisition(op); acquires {
		forward = m.acquireInConsul(key, session, forward)
	}
	return m.forwardToDatacenter(w, r, consul.TxnOps{{KV: op}}, forward)
}

// CheckPins returns an error if only other gateways pin key, because their clients see Consul's value, and this process
// would serve ringkv's. The request must have called View before.
func (m *Migration) CheckPins(ctx context.Context, key string) error {
	_, err := m.checkPin(ctx, m.follower.Current(), key)
	return err
}

// checkPin refuses a key that only other gateways pin. On a gateway, it first tries to end the pin, which succeeds if
// all running gateways have this gateway's flags (see follower.Follower.DropPins). It returns the view to use for the
// rest of the request.
func (m *Migration) checkPin(ctx context.Context, view *ownership.View, key string) (*ownership.View, error) {
	if view.Pin(key) == ownership.PinnedElsewhere {
		view = m.follower.DropPins(ctx)
	}
	if view.Pin(key) == ownership.PinnedElsewhere {
		return nil, errPinned
	}
	return view, nil
}

// nameLeftOutPins sets the response header that names the pins under prefix whose keys a list or a recursive delete
// skips.
func (m *Migration) nameLeftOutPins(w http.ResponseWriter, r *http.Request, view *ownership.View, prefix string) {
	// Leave a pin out of the response header if all its keys lie in folders that Consul owns. The request doesn't skip
	// those keys, because Consul serves such folders whole, including their pinned keys.
	pins := slices.DeleteFunc(view.PinsBelow(prefix), func(pin string) bool {
		start, _, _ := strings.Cut(pin, "*")
		return !view.Entering && !view.Locate(ownership.Prefix(max(start, prefix))).InRingkv
	})
	if len(pins) > 0 {
		client, _ := m.router.Guard(r) // after an error, the zero Client gets no header
		client.NameLeftOut(r.Context(), w.Header(), prefix, pins)
	}
}
