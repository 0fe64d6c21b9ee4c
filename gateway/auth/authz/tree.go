package authz

import (
	"context"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// TreeDeletion spares handlers the import of package coordinator.
type TreeDeletion = coordinator.TreeDeletion

// ErrUpgrading says that the nodes can't run a TreeDeletion until the upgrade is final.
var ErrUpgrading = coordinator.ErrUpgrading

// ErrTooManyNamed says that a TreeDeletion would have to spare too many keys.
var ErrTooManyNamed = coordinator.ErrTooManyNamed

// DeleteTree deletes the keys of a prefix from Client.Tree, or nothing if the client may not write one of them. It ignores
// t.Prefix. now is the time of the cluster's clock.
func (s *Store) DeleteTree(ctx context.Context, p Prefix, t TreeDeletion, now time.Time) (*record.Deletion, error) {
	if err := (Key{name: p.name, writable: p.permission == Write}).checkWritable(); err != nil {
		return nil, err
	}
	t.Prefix = p.name
	if p.IsCovered(ctx) {
		return s.backend.DeleteTree(ctx, t)
	}
	// A dry run authorizes the present keys, and the nodes name those that have come since.
	if _, err := s.Whole(ctx, p); err != nil {
		return nil, err
	}
	if t.NameAfter.IsZero() || t.NameAfter.After(record.At(now)) {
		t.NameAfter = record.At(now)
	}
	decide := t.Decide
	t.Decide = func(named []string) (spared []string, _ error) {
		if len(named) > 0 {
			if err := p.check(ctx, named); err != nil {
				return nil, err
			}
		}
		if decide == nil {
			return nil, nil
		}
		return decide(named)
	}
	return s.backend.DeleteTree(ctx, t)
}
