package migration

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"ringkv/gateway/record"
)

// This file is about the loss of all nodes, and with them of the table. Consul still has old copies of the adopted
// folders, which must not pass for their values. So movers keep a copy of the table in the mover key:
//
//	Consul's, says the copy ──────────────────────────────────────► Consul's
//	adopted, or moving ──► unknown: requests fail ──► a restore ──► ringkv's
//	                                              └─► adopt or release with -no-copy

// inherit returns the entries with which a new table begins: none, unless there was an earlier one.
func (m *Migration) inherit(ctx context.Context) (owners, error) {
	pair, err := m.ReadMoverKey(ctx)
	if err != nil {
		return nil, notReady("can't tell whether folders were adopted before: read %s in Consul with ringkv's own "+
			"token: %.150v", m.MoverKey, err)
	}
	if pair == nil { // this Consul has seen no move, but a backup may come from one that has
		return m.restoredOwners(ctx)
	}
	var note moverNote
	if json.Unmarshal(pair.Value, &note) != nil || (&table{Format: tableFormat, Folders: note.Folders}).check() != nil {
		note.Folders = owners{} // release 0.4 didn't say what it moved
		for _, folder := range m.Folders {
			note.Folders[folder] = owner{In: unknown}
		}
	}
	for folder, entry := range note.Folders {
		if entry.In == inRingkv {
			entry.In, entry.Was = unknown, inRingkv
		}
		if entry.In == unknown {
			entry.Since, entry.ConsulIndex = m.Router.Now().UTC(), max(entry.ConsulIndex, pair.ModifyIndex)
		}
		note.Folders[folder] = entry
	}
	return note.Folders, nil
}

// restoredOwners returns the table of the last backup that was restored, which is empty if there is none.
func (m *Migration) restoredOwners(ctx context.Context) (owners, error) {
	rec, err := m.Store.Get(ctx, record.RestoredKey, consistent)
	if err != nil {
		return nil, tableError(err)
	}
	if t, err := decodeTable(rec); err == nil { // clients can write that key
		return t.Folders, nil
	}
	return nil, nil
}

// takeRestored gives folders of unknown owner the one that they have in a restored backup, unless they have moved
// since. It returns the record of the table afterwards.
func (m *Migration) takeRestored(ctx context.Context, rec record.Record) (record.Record, error) {
	restored, err := m.restoredOwners(ctx)
	if err != nil || len(restored) == 0 {
		return rec, err
	}
	take := func(t *table) bool {
		return m.reassign(t, slices.Collect(maps.Keys(restored)), func(folder string, present owner) store {
			_, then, found := restored.of(folder)
			if found && present.In == unknown && (present.Was == "" || present.Was == then.In) {
				return then.In
			}
			return present.In
		})
	}
	if t, err := decodeTable(rec); err != nil || !take(t) { // a ballot would be a write for each request
		return rec, err
	}
	if rec, err = m.update(ctx, take); err != nil {
		return rec, tableError(err)
	}
	return rec, nil
}

// reassign gives each folder of the table, and each of more, to the store that choose returns. It copies no keys.
// If that changes nothing, it returns false.
func (m *Migration) reassign(t *table, more []string, choose func(folder string, present owner) store) bool {
	next, changed, turn := owners{}, false, t.Folders.lastTurn()+1
	for _, folder := range slices.AppendSeq(more, maps.Keys(t.Folders)) {
		_, entry, found := t.Folders.of(folder)
		if !found {
			continue
		}
		if to := choose(folder, entry); to != entry.In {
			entry, changed = owner{In: to, Turn: turn, Since: m.Router.Now().UTC(), ConsulIndex: entry.ConsulIndex}, true
			if to == unknown {
				entry.Was = unknown
			}
		}
		next[folder] = entry
	}
	if changed {
		t.Folders, t.Move = next, nil
	}
	return changed
}

// whileMoving returns the entries of t for the mover key. The mover may die before or after the switch, so they
// don't say where its folder is.
func (v *mover) whileMoving(t *table) owners {
	during := *t
	v.reassign(&during, []string{v.Folder}, func(folder string, present owner) store {
		if strings.HasPrefix(folder, v.Folder) && present.In != v.To {
			return unknown
		}
		return present.In
	})
	return during.Folders
}

// declare changes the owner in t for a move without a copy. It never hides keys of ringkv, which may be the only ones.
func (v *mover) declare(t *table) (changed bool) {
	return v.reassign(t, []string{v.Folder}, func(folder string, present owner) store {
		if strings.HasPrefix(folder, v.Folder) && present.In != inRingkv {
			return v.To
		}
		return present.In
	})
}
