// Package pinstest has a fixed ownership table, for tests of routes that run without a migration.
package pinstest

import (
	"context"

	"ringkv/gateway/core/ownership"
)

// Owners implements httpapi.Owners by a view that never changes. No folder is in Consul.
type Owners struct{ Fixed *ownership.View }

// Pinned returns the Owners of a gateway with these entries in -consul-keys.
func Pinned(entries ...string) Owners {
	return Owners{ownership.NewView(ownership.EmptyTable(), ownership.Flags{ConsulKeys: entries})}
}

// View implements httpapi.Owners.
func (o Owners) View(context.Context) (*ownership.View, error) { return o.Fixed, nil }

// ViewOfPins implements httpapi.Owners.
func (o Owners) ViewOfPins(context.Context) (*ownership.View, error) { return o.Fixed, nil }

// CurrentView implements httpapi.Owners.
func (o Owners) CurrentView() *ownership.View { return o.Fixed }

// InConsul implements httpapi.Owners.
func (o Owners) InConsul(_ context.Context, prefix string) (moving, pinned []string, err error) {
	return nil, o.Fixed.PinsBelow(prefix), nil
}
