package backup

import (
	"context"
	"errors"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
)

// A replaceFunc is coordinator.Coordinator.Replace, which the released interface Store lacks.
type replaceFunc = func(context.Context, record.Record, func(present record.Record) bool) (record.Version, error)

// replacerOf returns the method Replace of a store, or else a slower one that has the same effect.
func replacerOf(store Store) replaceFunc {
	if s, ok := store.(interface {
		Replace(context.Context, record.Record, func(record.Record) bool) (record.Version, error)
	}); ok {
		return s.Replace
	}
	return func(ctx context.Context, rec record.Record, keep func(record.Record) bool) (record.Version, error) {
		v, err := store.PutIf(ctx, rec, func(present record.Record) bool { return !keep(present) })
		if errors.Is(err, coordinator.ErrPreconditionFailed) {
			err = nil
		}
		return v, err
	}
}
