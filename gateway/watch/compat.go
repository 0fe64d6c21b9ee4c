package watch

import (
	"context"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// withoutFeeds lets folders be cached from a Store that can only list them. No program of ringkv has one.
type withoutFeeds struct{ Store }

// Scan implements folders.Store.
func (s withoutFeeds) Scan(ctx context.Context, prefix string, opt coordinator.FollowOptions,
	page func([]coordinator.Entry, string) (bool, error)) (*coordinator.Cursor, error) {
	scan := kv.Scanner{From: s, Prefix: prefix, Options: opt.ReadOptions}
	for listed, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, err
		}
		keys := make([]coordinator.Entry, len(listed.Keys))
		for i, k := range listed.Keys {
			keys[i] = coordinator.Entry{Key: k.Key, Version: k.Version, Record: k.Record, Stored: k.Version,
				Ordered: record.IsSemaphoreKey(k.Key) || k.Record != nil && k.Record.Ordered()}
		}
		if scan.Options.Values, err = page(keys, listed.Next); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// Changes implements folders.Store.
func (withoutFeeds) Changes(context.Context, string, *coordinator.Cursor, coordinator.FollowOptions) (
	[]coordinator.Entry, *coordinator.Cursor, error,
) {
	return nil, nil, coordinator.ErrCursorLost
}
