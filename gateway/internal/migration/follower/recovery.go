package follower

import (
	"context"
	"maps"
	"path"
	"slices"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/internal/problem"
	"ringkv/gateway/record"
)

// This file is about the loss of all nodes, and with them of the table. Consul still has old copies of the adopted
// folders, which must not be served as their values. Consul also has the table's entries, in the mirror and in the mover
// key. A new table begins with those:
//
//	the folder was Consul's ──────────────────────────────────────────────────► Consul's
//	it was adopted, or moving ──► unknown: requests fail ──► ringkv restore ──► ringkv's
//	                                                     └─► ringkv adopt or release, with -no-copy

// RestoredKey holds the table of the last backup that was restored. It lies in a folder that was reserved before the key
// was introduced, because clients may have stored any other name.
const RestoredKey = record.WritersPrefix + "restored-folders"

// readMoverNote reads the mover key from Consul. If there is none, the note's Index is 0.
func (f *Follower) readMoverNote(ctx context.Context, opt consul.QueryOptions) (ownership.MoverNote, error) {
	pair, err := f.Own.Get(ctx, f.MoverKey, opt)
	if pair == nil {
		return ownership.MoverNote{}, err
	}
	return ownership.DecodeMoverNote(pair), nil
}

// entriesOfLostTable returns the entries from the mirror or from the mover key, whichever Consul has written later, and
// the index of that write. The entries are nil if Consul has neither.
func (f *Follower) entriesOfLostTable(ctx context.Context, mirror ownership.Mirror) (ownership.Entries, uint64, error) {
	note, err := f.readMoverNote(ctx, consul.QueryOptions{})
	switch mirrored, mirroredAt := mirror.LastEntries(); {
	case err != nil:
		return nil, 0, err
	case mirroredAt > note.Index && len(mirrored) > 0:
		return maps.Clone(mirrored), mirroredAt, nil
	case note.Index > 0 && note.Folders == nil: // a mover has run, but hasn't noted which folder it moved
		return ownership.Entries{"": {In: ownership.Unknown}}, note.Index, nil
	}
	return note.Folders, note.Index, nil
}

// inheritedEntries returns the entries with which a gateway with -from-consul begins a new table. There are none,
// unless an earlier table was lost.
func (f *Follower) inheritedEntries(ctx context.Context) (entries ownership.Entries, _ error) {
	var index uint64
	mirror, err := f.ReadMirror(ctx, consul.QueryOptions{})
	if err == nil {
		entries, index, err = f.entriesOfLostTable(ctx, mirror)
	}
	if err != nil {
		return nil, problem.NotReady("can't tell whether folders were adopted before: ringkv's own token must read %s/ "+
			"in Consul: %.200v", path.Dir(f.MoverKey), err)
	} else if entries == nil { // this Consul has seen no move, but a restored backup may come from a cluster that has
		return f.restoredEntries(ctx)
	}
	entries.MarkLost(f.Router.Now(), index)
	return entries, nil
}

// restoredEntries returns the entries of the last backup that was restored. There are none if no backup was.
func (f *Follower) restoredEntries(ctx context.Context) (ownership.Entries, error) {
	rec, err := f.Store.Get(ctx, RestoredKey, consistent)
	if err != nil {
		return nil, tableError(err)
	}
	t, err := ownership.Decode(rec)
	if err != nil {
		return nil, nil // a client has stored the key, through a gateway that doesn't protect it
	}
	return t.Folders, nil
}

// RestoreTable stores the table of a backup that is being restored, given as JSON, and gives ringkv back the folders of
// unknown owner that the backup has.
func (f *Follower) RestoreTable(ctx context.Context, table []byte) error {
	if _, err := f.Store.Put(ctx, record.Record{Key: RestoredKey, Type: "application/json", Value: table}); err != nil {
		return err
	}
	rec, err := f.Store.Get(ctx, record.FoldersKey, consistent)
	if _, invalid := ownership.Decode(rec); err == nil && invalid == nil {
		_, err = f.applyRestoredTable(ctx, rec)
	}
	return err
}

// applyRestoredTable gives ringkv each folder that it owned in the restored backup, if the folder's owner is unknown
// and it hasn't moved since the backup. It does the same for Consul's folders if the table in rec shows no move at all:
// then Consul has lost the mover key too. It returns the table's record afterwards.
func (f *Follower) applyRestoredTable(ctx context.Context, rec record.Record) (record.Record, error) {
	restored, err := f.restoredEntries(ctx)
	if err != nil || len(restored) == 0 {
		return rec, err
	}
	apply := func(t *ownership.Table) bool {
		neverMoved := t.Folders.LastTurn() == 0
		return t.Reassign(slices.Collect(maps.Keys(restored)), func(folder string, present ownership.Entry) ownership.Entry {
			_, backedUp, _ := restored.Of(folder)
			lost := present.In == ownership.Unknown && present.Was != ownership.Unknown ||
				present.In == ownership.Consul && neverMoved
			if !lost || backedUp.In != ownership.Ringkv || backedUp.Turn < max(present.Turn, 1) {
				return present
			}
			return ownership.Entry{In: ownership.Ringkv, Turn: backedUp.Turn, Since: f.Router.Now().UTC(),
				ConsulIndex: max(backedUp.ConsulIndex, present.ConsulIndex), Locks: backedUp.Locks, NoCopy: backedUp.NoCopy}
		})
	}
	// Try a local copy first. This runs for each request while an owner is unknown, and an edit takes a ballot.
	if t, err := decodeTable(rec); err != nil || !apply(t) {
		return rec, err
	}
	if rec, err = f.editRecord(ctx, apply); err != nil {
		return rec, tableError(err)
	}
	return rec, nil
}
