package authz

import (
	"context"
	"time"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/lockholders"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// A ConsulStore is the Store of Consul's API. It reaches the keys on the nodes whoever owns them, so its handlers have to
// route each request by the ownership table, and pass their writes through LockHolders.
type ConsulStore struct {
	*Store
	coordinator kv.Coordinator
}

// NewConsulStore returns the ConsulStore in front of c.
func NewConsulStore(c kv.Coordinator) *ConsulStore { return &ConsulStore{NewStore(c), c} }

// Change replaces the record of a key with what f makes of it, and returns what the key holds afterwards.
func (s *ConsulStore) Change(ctx context.Context, k Key, f func(held record.Record) *record.Record) (
	after record.Record, err error,
) {
	if err = k.checkWrite(); err == nil {
		_, after, err = s.coordinator.Change(ctx, k.name, f)
	}
	return after, err
}

// ChangeWithIntent is Change with an f that may read other keys, or ask Consul.
func (s *ConsulStore) ChangeWithIntent(ctx context.Context, k Key, intent Intent,
	f func(held record.Record) (*record.Record, error)) (after record.Record, err error) {
	if err = k.checkWrite(); err == nil {
		_, after, err = s.coordinator.ChangeWithIntent(ctx, k.name, intent, f)
	}
	return after, err
}

// LockHolders is lockholders.NewChecker for the keys of s.
func (s *ConsulStore) LockHolders(sessions lockholders.Sessions, now func() time.Time) *lockholders.Checker {
	return lockholders.NewChecker(sessions, s.coordinator, now)
}

// AcquireThroughStall is coordinator.Coordinator.AcquireThroughStall, which reveals no key.
func (s *ConsulStore) AcquireThroughStall(ctx context.Context, q *limits.Queue, n int) error {
	return s.coordinator.AcquireThroughStall(ctx, q, n)
}
