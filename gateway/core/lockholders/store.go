package lockholders

import (
	"context"
	"errors"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
)

// Wrap returns a store whose writes go through Write, for the routes that only ringkv has. The deletions of single keys
// need no check, since they end the lock. Put is only for ringkv's own keys, which have none, and a batch writes no key
// that has a lock.
func (c *Checker) Wrap(store kv.Store) kv.Store { return checkedStore{store, c} }

type checkedStore struct {
	kv.Store
	checker *Checker
}

func (s checkedStore) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (
	v record.Version, _ error,
) {
	err := s.checker.Write(ctx, func(a *Attempt) (err error) {
		stopped := false
		v, err = s.Store.PutIf(ctx, rec, func(present record.Record) bool {
			stopped = a.StopsAt(rec.Key, present)
			return !stopped && holds(present)
		})
		if stopped && errors.Is(err, coordinator.ErrPreconditionFailed) {
			return nil
		}
		return err
	})
	return v, err
}

func (s checkedStore) Replace(ctx context.Context, rec record.Record, keep func(record.Record) bool) (
	v record.Version, _ error,
) {
	err := s.checker.Write(ctx, func(a *Attempt) (err error) {
		v, err = s.Store.Replace(ctx, rec, func(present record.Record) bool {
			return a.StopsAt(rec.Key, present) || keep(present)
		})
		return err
	})
	return v, err
}

func (s checkedStore) Transact(ctx context.Context, t coordinator.Transaction) (v record.Version, _ error) {
	err := s.checker.Write(ctx, func(a *Attempt) (err error) {
		checked := t
		checked.Decide = func(held map[string]record.Record) ([]record.Record, error) {
			if a.StopsAtAny(t.Keys, held) {
				return nil, nil
			}
			return t.Decide(held)
		}
		v, err = s.Store.Transact(ctx, checked)
		return err
	})
	return v, err
}
