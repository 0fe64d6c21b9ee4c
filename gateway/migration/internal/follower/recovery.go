package follower

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file rebuilds the ownership table after the loss of all nodes. Consul still has old copies of the adopted
// folders, which must not be served as their values. Consul also has the folders' last owners, in the table copy and in the
// key in which movers record their progress. A new table begins with those owners:
//
//	the folder was Consul's ───────────────────────────────────────► Consul's
//	it was adopted ──► unknown: requests fail ──► ringkv restore ──► ringkv's
//	                                          └─► ringkv adopt or release, with -no-copy
//	it was moving ───► unknown: requests fail ──► ringkv adopt or release, with -no-copy

// readMoverNote reads the key in Consul in which movers record their progress. If the key doesn't exist, the result's
// Index is 0.
func (f *Follower) readMoverNote(ctx context.Context, opt consul.QueryOptions) (ownership.MoverNote, error) {
	pair, err := f.Own.Get(ctx, f.MoverKey, opt)
	if pair == nil {
		return ownership.MoverNote{}, err
	}
	return ownership.DecodeMoverNote(pair), nil
}

// entriesOfLostTable returns which store owned each folder before the ownership table was lost, and the Consul
// index at which that was recorded. Two keys in Consul record the owners: the table copy, and f.MoverKey, in
// which movers record their progress. The one that was written later is used, except for a table copy that lists no
// owners. The entries are nil if Consul has neither key.
func (f *Follower) entriesOfLostTable(ctx context.Context, tableCopy ownership.TableCopy) (ownership.Entries, uint64, error) {
	note, err := f.readMoverNote(ctx, consul.QueryOptions{})
	switch copied, copiedAt := tableCopy.LastEntries(); {
	case err != nil:
		return nil, 0, err
	case copiedAt > note.Index && len(copied) > 0:
		return maps.Clone(copied), copiedAt, nil
	case note.Index > 0 && note.Folders == nil:
		// A mover has run, but its note in Consul lists no owners, as in
		// the notes of release 0.4. Any folder may have moved, so the owner of the root folder, and with it of all
		// keys, is unknown.
		return ownership.Entries{"": {In: ownership.Unknown}}, note.Index, nil
	}
	return note.Folders, note.Index, nil
}

// inheritedEntries returns the folders' owners with which a gateway with -from-consul begins a new ownership table.
// They come from an earlier table that was lost with all nodes, or from a restored backup. Otherwise there are none.
func (f *Follower) inheritedEntries(ctx context.Context) (entries ownership.Entries, _ error) {
	var index uint64
	tableCopy, err := f.ReadTableCopy(ctx, consul.QueryOptions{})
	if err == nil {
		entries, index, err = f.entriesOfLostTable(ctx, tableCopy)
	}
	if err != nil {
		return nil, httpapi.NotReadyf("can't tell whether folders were adopted before: ringkv's own token must read %s/ "+
			"in Consul: %.200v", path.Dir(f.MoverKey), err)
	} else if entries == nil {
		// Consul has no record of any move. But a restored backup may come from a cluster that has moved folders.
		return f.restoredEntries(ctx)
	}
	entries.MarkLost(f.Router.Now(), index)
	return entries, nil
}

// restoredEntries returns the folders' owners according to the last backup that was restored. The result is empty if
// no backup was restored.
func (f *Follower) restoredEntries(ctx context.Context) (ownership.Entries, error) {
	rec, err := f.Store.Get(ctx, ownership.RestoredKey, consistent)
	if err != nil {
		return nil, tableError(err)
	}
	t, err := ownership.Decode(rec)
	if err != nil {
		// The value of ownership.RestoredKey is no ownership table, so report that no backup was restored. A client may have
		// written the value through a version of ringkv that didn't reserve record.WritersPrefix yet.
		return nil, nil
	}
	return t.Folders, nil
}

// RestoreTable is called during ringkv restore with the backup's ownership table, as JSON, and saves it under
// ownership.RestoredKey. Then it gives ringkv back the adopted folders that were lost with the nodes: see applyRestoredTable.
func (f *Follower) RestoreTable(ctx context.Context, table []byte) error {
	if _, err := f.Store.Put(ctx, record.Record{Key: ownership.RestoredKey, Type: "application/json", Value: table}); err != nil {
		return err
	}
	rec, err := f.Store.Get(ctx, record.FoldersKey, consistent)
	if _, invalid := ownership.Decode(rec); err == nil && invalid == nil {
		_, err = f.applyRestoredTable(ctx, rec)
	}
	return err
}

// applyRestoredTable makes ringkv the owner of each folder that is adopted in the restored backup, if the folder's
// owner is unknown and it hasn't moved since the backup. It skips a folder that was moving when the nodes were lost,
// and one whose owner is unknown because Consul was restored to a snapshot. It returns the record of the ownership
// table afterwards.
//
// If the backup has adopted folders, although no folder has ever moved according to the table in rec, then Consul
// has lost its record of the moves too. In that case ringkv also gets back those of them that the table gives to
// Consul.
func (f *Follower) applyRestoredTable(ctx context.Context, rec record.Record) (record.Record, error) {
	restored, err := f.restoredEntries(ctx)
	if err != nil || len(restored) == 0 {
		return rec, err
	}
	apply := func(t *ownership.Table) bool {
		neverMoved := t.Folders.LastTurn() == 0
		return t.Reassign(slices.Collect(maps.Keys(restored)), func(folder string, present ownership.Entry) ownership.Entry {
			_, backedUp, _ := restored.Of(folder)
			lost := (present.In == ownership.Unknown && present.Was != ownership.Unknown) ||
				(present.In == ownership.Consul && neverMoved)
			if !lost || backedUp.In != ownership.Ringkv || backedUp.Turn < max(present.Turn, 1) {
				return present
			}
			// Keep the index of the adoption itself. The present one is later, and would hide writes in Consul since.
			return ownership.Entry{In: ownership.Ringkv, Turn: backedUp.Turn, Since: f.Router.Now().UTC(),
				ConsulIndex: cmp.Or(backedUp.ConsulIndex, present.ConsulIndex), Locks: backedUp.Locks, NoCopy: backedUp.NoCopy}
		})
	}
	// Apply the change to a copy in memory first, and write only if it changes something. This code runs for each
	// request while an owner is unknown, and a write of the ownership table takes a ballot.
	if t, err := decodeTable(rec); err != nil || !apply(t) {
		return rec, err
	}
	if rec, err = f.editRecord(ctx, apply); err != nil {
		return rec, tableError(err)
	}
	return rec, nil
}
