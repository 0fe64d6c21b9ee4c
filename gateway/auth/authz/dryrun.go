package authz

import (
	"context"
	"errors"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// An Importer makes the writes of an import. It is a Store, which documents the methods, or the result of Reader.DryRun.
type Importer interface {
	PutIf(ctx context.Context, k Key, rec record.Record, holds Condition) (record.Version, error)
	Replace(ctx context.Context, k Key, rec record.Record, keep func(present record.Record) bool) error
	ChangeBatch(ctx context.Context, keys []Key, b Batch) []coordinator.BatchResult
}

// DryRun returns an Importer that stores nothing. It checks each write as a Store does, and calls note with those that
// would be made. It batches no key.
func (r *Reader) DryRun(note func(present, next record.Record)) Importer { return dryRun{r, note} }

type dryRun struct {
	reader *Reader
	note   func(present, next record.Record)
}

func (d dryRun) PutIf(ctx context.Context, k Key, rec record.Record, holds Condition) (record.Version, error) {
	if err := k.checkWrite(); err != nil {
		return record.Version{}, err
	}
	present, err := d.reader.Get(ctx, k, ReadOptions{})
	if err == nil && !holds(present) {
		err = ErrPreconditionFailed
	}
	if err == nil {
		rec.Key = k.name
		d.note(present, rec)
	}
	return record.Version{}, err
}

func (d dryRun) Replace(ctx context.Context, k Key, rec record.Record, keep func(record.Record) bool) error {
	_, err := d.PutIf(ctx, k, rec, func(present record.Record) bool { return !keep(present) })
	if errors.Is(err, ErrPreconditionFailed) {
		return nil
	}
	return err
}

func (dryRun) ChangeBatch(_ context.Context, keys []Key, _ Batch) []coordinator.BatchResult {
	return coordinator.NotBatched(len(keys))
}
