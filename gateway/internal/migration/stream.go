package migration

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"ringkv/gateway/httpapi"
)

var (
	errNoStream = httpapi.NotSupported.WithDetail("keys of this folder are in Consul (-from-consul), which has no " +
		"stream of changes: use a blocking query under /v1/kv/, or move them with ringkv adopt")
	errNoStreamOfPins = httpapi.NotSupported.WithDetail("keys of this folder are in Consul (-consul-keys), which has " +
		"no stream of changes: use a blocking query under /v1/kv/, or watch a folder without them")
	errNoStreamOfKey = httpapi.NotSupported.WithDetail("this key is in Consul (-consul-keys or -from-consul), which has " +
		"no stream of changes: use a blocking query under /v1/kv/")
)

// Owned implements stream.Options.Owned. A suffix in -consul-keys concerns every folder, so it refuses none.
func (m *Migration) Owned(ctx context.Context, folder string) (turn int, changed <-chan struct{}, err error) {
	if err := m.admit(ctx); err != nil {
		return 0, nil, err
	}
	l := m.last.Load()
	// This is called for each batch and client, and most clusters keep nothing in Consul.
	if l != nil && len(l.table.Folders)+len(l.table.Entering)+len(l.table.Pins)+len(m.Folders)+len(m.ConsulKeys) == 0 {
		return 0, l.replaced, nil
	}
	isKey := folder != "" && !strings.HasSuffix(folder, "/")
	spans := []span{{folder, !isKey}}
	if m.covers(spans[0]) {
		if l, err = m.await(ctx, spans, reading); err != nil {
			return 0, nil, err
		}
	}
	isPrefix := func(pin string) bool { return !strings.HasPrefix(pin, "*") }
	switch {
	case isKey && m.IsPinned(folder):
		return 0, nil, errNoStreamOfKey
	case isKey:
	case slices.ContainsFunc(m.ConsulKeys.Below(folder), isPrefix),
		l != nil && slices.ContainsFunc(l.table.Pins.Below(folder), isPrefix):
		return 0, nil, errNoStreamOfPins
	}
	if l == nil {
		return 0, m.known, nil
	}
	at := l.locate(spans)
	if at.consul && isKey {
		return 0, nil, cmp.Or(at.refusal(), error(errNoStreamOfKey))
	} else if at.consul {
		return 0, nil, cmp.Or(at.refusal(), error(errNoStream))
	}
	return at.turn, l.replaced, nil
}
