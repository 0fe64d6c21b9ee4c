package foldercache

import (
	"context"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/internal/listmerge"
	"ringkv/gateway/core/kv"
)

// refill makes u.next the folder at one moment, from snapshots that the nodes keep. It is for a folder that changes faster
// than the change feeds can follow, so that no scan would ever be quiet. It leaves no cursor.
func (u *update) refill(ctx context.Context) error {
	snapshot := coordinator.NewSnapshot(u.spec.Prefix)
	defer snapshot.Close()
	u.opt.Snapshot = snapshot
	defer func() { u.opt.Snapshot = nil }()
	u.cache.scans.Inc()
	u.cursor, u.mayShrink = nil, u.next.Keys > 0
	scan := kv.Scanner{From: u.cache.store, Prefix: u.spec.Prefix,
		Options: coordinator.ReadOptions{Snapshot: snapshot, Values: u.format.Values, Separator: u.spec.Separator}}
	after := ""
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return err
		}
		if err := u.apply(ctx, u.next.diff(entriesOf(page.Keys), after, page.Next)); err != nil {
			return err
		}
		after = page.Next
	}
	clear(u.unknownFirst)
	return nil
}

// entriesOf returns the entries of listed keys. Without a record, their Stored may be too low, which only makes the next scan
// take them for changed.
func entriesOf(keys []coordinator.Listed) []coordinator.Entry {
	entries := make([]coordinator.Entry, len(keys))
	for i, k := range keys {
		entries[i] = coordinator.Entry{Key: k.Key, Version: k.Version, Stored: k.Version}
		if k.Record != nil {
			entries[i] = listmerge.EntryOf(k.Key, k.Record)
			entries[i].Record = k.Record
		}
	}
	return entries
}
