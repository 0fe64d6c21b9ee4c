package migration

import (
	"context"

	"ringkv/gateway/migration/internal/follower"
)

// The tests are in package migration_test, because they mount the routes through package routes, which imports this one.

const (
	ReadAhead   = readAhead
	MaxTieBytes = maxTieBytes
)

var WidenTies = widenTies

func (m *Migration) Follower() *follower.Follower { return m.follower }

// Waiting returns how many blocking queries are registered here, and how many wait in Consul.
func (m *Migration) Waiting() (blocked, inConsul int) { return len(m.blocked), len(m.waits.byKey) }

// WriteNothing takes the checks before and after a write of key.
func (o Owned) WriteNothing(ctx context.Context, key string) error {
	return o.write(ctx, key, func() error { return nil })
}
