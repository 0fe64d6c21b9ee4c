package lockholders

import (
	"context"
	"strings"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// A Store reads and changes single keys. *coordinator.Coordinator implements it, and documents the methods.
type Store interface {
	Changer
	Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error)
}

// Free releases or deletes a key if the session, which must have ended, still holds it. The lock delay counts from now.
func Free(ctx context.Context, store Store, key, session string, now time.Time) error {
	// Only one replica may have missed that the key was freed. Change would write the key at each call, until that
	// replica is repaired.
	present, err := store.Get(ctx, key, coordinator.ReadOptions{})
	if err != nil || !strings.EqualFold(present.Holder(), session) {
		return err
	}
	free := func(held record.Record) *record.Record {
		if !strings.EqualFold(held.Holder(), session) {
			return nil
		}
		return held.AfterSessionEnd(held.Holder(), now)
	}
	if present.Known().IsCopy() { // freeing keeps the value, so an adoption must not take it for a client's write
		_, after, err := store.Change(record.AsCopy(ctx), key, func(held record.Record) *record.Record {
			if !held.Known().IsCopy() { // a client has written since, so the key is freed without the mark
				return nil
			}
			return free(held)
		})
		if err != nil || !strings.EqualFold(after.Holder(), session) {
			return err
		}
	}
	_, _, err = store.Change(record.WithoutAuthor(ctx), key, free) // the session's end frees the key, and no client
	return err
}
