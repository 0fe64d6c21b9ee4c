package mover

import (
	"context"
	"errors"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/capacity"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file makes an adoption a bulk job: see package capacity.

// addNeed counts what an adoption's change of one key takes. old is nil if ringkv lacks the key.
func addNeed(need capacity.Need, old, change *record.Record) {
	switch {
	case change.Deleted: // its room may be free only after the last key has been copied
	case old == nil:
		need.Add(change.Key, capacity.Bytes{}, capacity.Of(*change))
	default:
		need.Add(change.Key, capacity.Of(*old), capacity.Of(*change))
	}
}

// checkRoom refuses an adoption that doesn't fit into the nodes.
func (m *mover) checkRoom(ctx context.Context, need capacity.Need) error {
	err := m.Room.Check(ctx, need)
	if err != nil && httpapi.ProblemOf(err).Outcome == httpapi.FolderStopped {
		return m.obstacle(refuse("%s", httpapi.ProblemOf(err).Detail))
	}
	return err
}

// copyKey is Store.Change for a key that is being adopted. It waits while the nodes are full, except in the final pass,
// which holds up clients.
func (m *mover) copyKey(ctx context.Context, key string, change func(held record.Record) *record.Record) (
	after record.Record, err error,
) {
	capacity.Await(ctx, func() bool {
		_, after, err = m.Store.Change(coordinator.WithBulk(record.AsCopy(ctx)), key, change)
		return errors.Is(err, coordinator.ErrFolderStopped) && !m.finalPass
	})
	return after, err
}
