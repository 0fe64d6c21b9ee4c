// Package pins tells the handlers of history, imports and apply which keys -consul-keys leaves to Consul. In nodes and
// gateways, the answers come from one ownership.View. The package exists because other programs may still supply the
// released httpapi.Owners, or a function for an InConsul option, instead.
package pins

import (
	"context"
	"net/http"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/ownership"
)

// A Set is the cluster's pins as one request sees them. The zero Set has no pins.
type Set struct {
	view *ownership.View

	// These are the deprecated sources. Either may be nil.
	owners   httpapi.Owners
	inConsul func(key string) bool
}

// A ViewSource is an httpapi.Owners that has a view of the ownership table, as *migration.Migration does.
type ViewSource interface {
	ViewOfPins(ctx context.Context) (*ownership.View, error)
}

// Checks are what Consul's API needs for keys that change their store by a flag. *migration.Migration has them, and
// documents the methods.
type Checks interface {
	CheckAcquire(r *http.Request, key, session string) error
	ServePinned(w http.ResponseWriter, r *http.Request, key string, forward httpapi.Handler) error
	CheckWritten(ctx context.Context, key string, prefix bool) error
	CurrentView() *ownership.View
	CheckPins(ctx context.Context, key string) error
}

// Of returns the pins for one request. Just after a start, it waits until they are known. inConsul is the value of a
// deprecated InConsul option, or nil.
func Of(ctx context.Context, r *httpapi.Router, inConsul func(key string) bool) (s Set, err error) {
	s.inConsul = inConsul
	switch owners := r.Owners.(type) {
	case nil:
	case ViewSource:
		s.view, err = owners.ViewOfPins(ctx)
	default:
		s.owners, err = owners, owners.Await(ctx)
	}
	return s, err
}

// Pin returns whether, and by whose flag, a key is pinned to Consul.
func (s Set) Pin(key string) ownership.Pin {
	switch {
	case s.inConsul != nil && s.inConsul(key):
		return ownership.PinnedHere
	case s.view != nil:
		return s.view.Pin(key)
	case s.owners != nil && s.owners.IsPinned(key):
		return ownership.PinnedElsewhere
	}
	return ownership.NotPinned
}

// IsPinned reports whether any gateway has key in its -consul-keys.
func (s Set) IsPinned(key string) bool { return s.Pin(key) != ownership.NotPinned }

// WasPinned reports whether a pin of key has ended after a time, so that Consul may have had the key at that time.
func (s Set) WasPinned(key string, at time.Time) bool {
	if s.view != nil {
		return at.Before(s.view.PinnedUntil(ownership.Key(key)))
	}
	return s.owners != nil && at.Before(s.owners.PinnedUntil(key, false))
}
