package migration

import (
	"context"
	"net/http"
	"slices"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
)

// This file rejects requests for the keys that the ownership table still pins to Consul (see ownership.Patterns). Their
// values and locks are in Consul, so ringkv would serve outdated values, and grant a lock a second time.

var errPinned = httpapi.NotSupported.WithDetail("-consul-keys has left these keys in Consul, and this release doesn't " +
	"serve them: " + ownership.PinAdvice)

// checkPins returns errPinned if a request for s could show or change a pinned key. A suffix matches keys under every
// prefix, so in ringkv's folders it counts only if ringkv has such a key. mayRead says which keys the client may know of.
func (m *Migration) checkPins(ctx context.Context, view *ownership.View, s ownership.Span, mayRead func(key string) bool) error {
	if view.IsPinned(s.Name) {
		return errPinned
	}
	if !s.IsPrefix {
		return nil
	}
	pins := view.Table.Pins.Below(s.Name)
	if len(pins) == 0 {
		return nil
	}
	isPrefix := func(pin string) bool { return !ownership.IsSuffix(pin) }
	if slices.ContainsFunc(pins, isPrefix) || view.Locate(s).InConsul {
		return errPinned
	}
	scan := kv.Scanner{From: m.opt.Store, Prefix: s.Name, Omit: func(key string) bool { return !pins.Has(key) }}
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return httpapi.WithoutEffect("", err)
		}
		for _, k := range page.Keys {
			if mayRead(k.Key) {
				return errPinned
			}
		}
	}
	return nil
}

// checkRequestPins is checkPins for a request under /v1/, which isn't authorized yet. If a request for a prefix passes,
// its response names the suffixes, whose keys in Consul it leaves out.
func (m *Migration) checkRequestPins(w http.ResponseWriter, r *http.Request, view *ownership.View, s ownership.Span) error {
	client, err := m.router.ValidGuard(r)
	if err != nil {
		return err
	}
	mayRead := func(key string) bool { return !authz.IsDenied(m.router.May(r, authz.Read, key)) }
	if err := m.checkPins(r.Context(), view, s, mayRead); err != nil {
		return err
	}
	if suffixes := view.Table.Pins.Below(s.Name); s.IsPrefix && len(suffixes) > 0 {
		client.NameLeftOut(r.Context(), w.Header(), s.Name, suffixes)
	}
	return nil
}
