// Package pins tells the handlers of history, imports and apply which keys -consul-keys leaves to Consul. All answers
// for one request come from one ownership.View.
package pins

import (
	"context"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
)

// A Set is the cluster's pins as one request sees them. The zero Set has no pins.
type Set struct{ view *ownership.View }

// Of returns the pins for one request. Just after a start, it waits until they are known.
func Of(ctx context.Context, r *httpapi.Router) (Set, error) {
	if r.Owners == nil {
		return Set{}, nil
	}
	view, err := r.Owners.ViewOfPins(ctx)
	return Set{view}, err
}

// Pin returns whether, and by whose flag, a key is pinned to Consul.
func (s Set) Pin(key string) ownership.Pin {
	if s.view == nil {
		return ownership.NotPinned
	}
	return s.view.Pin(key)
}

// IsPinned reports whether any gateway has key in its -consul-keys.
func (s Set) IsPinned(key string) bool { return s.Pin(key) != ownership.NotPinned }

// WasPinned reports whether a pin of key has ended after a time, so that Consul may have had the key at that time.
func (s Set) WasPinned(key string, at time.Time) bool {
	return s.view != nil && at.Before(s.view.PinnedUntil(ownership.Key(key)))
}
