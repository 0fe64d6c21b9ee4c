package backup

import (
	"context"
	"errors"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// A replacer has coordinator.Coordinator.Replace, which the released interface Store lacks.
type replacer interface {
	Replace(ctx context.Context, rec record.Record, keep func(present record.Record) bool) (record.Version, error)
}

// Both programs pass a kv.Store.
var (
	_ replacer   = kv.Store(nil)
	_ kv.Creator = kv.Store(nil)
)

// creatorOf returns store if it can batch new keys, which the released interface Store doesn't demand, or else nil.
func creatorOf(store Store) kv.Creator {
	creator, _ := store.(kv.Creator)
	return creator
}

// replacerOf returns store if it is a replacer, or else a slower one that has the same effect.
func replacerOf(store Store) replacer {
	if r, ok := store.(replacer); ok {
		return r
	}
	return replaceByPutIf{store}
}

type replaceByPutIf struct{ Store }

func (s replaceByPutIf) Replace(ctx context.Context, rec record.Record, keep func(record.Record) bool) (
	record.Version, error,
) {
	v, err := s.PutIf(ctx, rec, func(present record.Record) bool { return !keep(present) })
	if errors.Is(err, coordinator.ErrPreconditionFailed) {
		err = nil
	}
	return v, err
}
