package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
)

// This file is about the loss of all nodes, and with them of the table. Consul still has old copies of the adopted
// folders, which must not pass for their values. It also has the table's entries, in the copy and in the mover key:
//
//	Consul's, says Consul ────────────────────────────────────────► Consul's
//	adopted, or moving ──► unknown: requests fail ──► a restore ──► ringkv's
//	                                              └─► adopt or release with -no-copy

// restoredKey holds the table of the last backup that was restored. It lies in a folder that release 0.4 has reserved,
// since clients may have stored any other name.
const restoredKey = record.WritersPrefix + "restored-folders"

func (m *Migration) readNote(ctx context.Context, opt consul.QueryOptions) (moverNote, error) {
	pair, err := m.Own.Get(ctx, m.MoverKey, opt)
	if pair == nil {
		return moverNote{}, err
	}
	return decodeNote(pair), nil
}

// decodeNote returns the value of the mover key. Without valid entries, as from release 0.4, its Folders are nil.
func decodeNote(pair *consul.KVPair) moverNote {
	note := moverNote{index: pair.ModifyIndex}
	if json.Unmarshal(pair.Value, &note) != nil || (&table{Format: tableFormat, Folders: note.Folders}).check() != nil {
		note.Folders = nil
	}
	return note
}

// earlierOwners returns the entries of a lost table by the later of the copy and the mover key, and the index of that.
// They are nil if Consul has neither.
func (m *Migration) earlierOwners(ctx context.Context, c tableCopy) (owners, uint64, error) {
	note, err := m.readNote(ctx, consul.QueryOptions{})
	switch copied, copiedAt := c.lastOwners(); {
	case err != nil:
		return nil, 0, err
	case copiedAt > note.index && len(copied) > 0:
		return maps.Clone(copied), copiedAt, nil
	case note.index > 0 && note.Folders == nil: // release 0.4 didn't say what it moved
		return owners{"": {In: unknown}}, note.index, nil
	}
	return note.Folders, note.index, nil
}

// lose makes ringkv's folders unknown. index is Consul's, from when they were last known.
func (o owners) lose(now time.Time, index uint64) {
	for folder, entry := range o {
		if entry.In == inRingkv {
			entry.In, entry.Was = unknown, inRingkv
		}
		if entry.In == unknown {
			entry.Since, entry.ConsulIndex = now.UTC(), max(entry.ConsulIndex, index)
		}
		o[folder] = entry
	}
}

// inherit returns the entries with which a gateway's -from-consul begins a table: none, unless there was an earlier one.
func (m *Migration) inherit(ctx context.Context) (folders owners, _ error) {
	var index uint64
	c, err := m.readCopy(ctx, consul.QueryOptions{})
	if err == nil {
		folders, index, err = m.earlierOwners(ctx, c)
	}
	if err != nil {
		return nil, notReady("can't tell whether folders were adopted before: ringkv's own token must read %s/ in "+
			"Consul: %.200v", path.Dir(m.MoverKey), err)
	} else if folders == nil { // this Consul has seen no move, but a backup may come from one that has
		return m.restoredOwners(ctx)
	}
	folders.lose(m.Router.Now(), index)
	return folders, nil
}

// restoredOwners returns the table of the last backup that was restored, which is empty if there is none.
func (m *Migration) restoredOwners(ctx context.Context) (owners, error) {
	rec, err := m.Store.Get(ctx, restoredKey, consistent)
	if err != nil {
		return nil, tableError(err)
	}
	if t, err := decodeTable(rec); err == nil { // clients of release 0.3 can write that key
		return t.Folders, nil
	}
	return nil, nil
}

// takeRestored gives ringkv the folders that it has in a restored backup, if their owner is unknown and they haven't
// moved since. It does the same if no folder has ever moved by the table in rec: then Consul has lost the mover key, as
// after the restore of a snapshot. It returns the record of the table afterwards.
func (m *Migration) takeRestored(ctx context.Context, rec record.Record) (record.Record, error) {
	restored, err := m.restoredOwners(ctx)
	if err != nil || len(restored) == 0 {
		return rec, err
	}
	take := func(t *table) bool {
		isNew := t.Folders.lastTurn() == 0
		return t.reassign(slices.Collect(maps.Keys(restored)), func(folder string, present owner) owner {
			_, then, _ := restored.of(folder)
			lost := present.In == unknown && present.Was != unknown || present.In == inConsul && isNew
			if !lost || then.In != inRingkv || then.Turn < max(present.Turn, 1) {
				return present
			}
			return owner{In: inRingkv, Turn: then.Turn, Since: m.Router.Now().UTC(),
				ConsulIndex: max(then.ConsulIndex, present.ConsulIndex), Locks: then.Locks, NoCopy: then.NoCopy}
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

// restoreOwners takes the table of a backup that is being restored.
func (m *Migration) restoreOwners(w http.ResponseWriter, r *http.Request) error {
	ctx := r.Context()
	if err := m.Router.May(r, access.Write, record.FoldersKey); err != nil {
		return err
	} else if err := m.admit(ctx); err != nil {
		return err
	}
	values := m.Router.Values()
	mem := values.Open()
	defer mem.Close()
	body, err := values.ReadInto(mem, w, r, values.MaxValue)
	if err != nil {
		return err
	}
	var t table
	if err := cmp.Or(json.Unmarshal(body, &t), t.check()); err != nil {
		return httpapi.BadRequest.WithDetail("want a table of folders, as ringkv restore sends it: " + quoted(err.Error(), longName))
	}
	if _, err := m.Store.Put(ctx, record.Record{Key: restoredKey, Type: "application/json", Value: body}); err != nil {
		return err
	}
	rec, err := m.Store.Get(ctx, record.FoldersKey, consistent)
	if _, invalid := decodeTable(rec); err == nil && invalid == nil {
		_, err = m.takeRestored(ctx, rec)
	}
	if err != nil {
		return err
	}
	return httpapi.JSON(w, http.StatusOK, map[string]bool{"success": true})
}

// reassign gives each folder of the table, and each of more, the entry that choose returns. It copies no keys. If that
// changes nothing, it returns false.
func (t *table) reassign(more []string, choose func(folder string, present owner) owner) bool {
	next, changed := owners{}, false
	for _, folder := range slices.AppendSeq(more, maps.Keys(t.Folders)) {
		if _, present, found := t.Folders.of(folder); found {
			next[folder] = choose(folder, present)
			changed = changed || next[folder] != present
		}
	}
	if changed {
		t.Folders, t.Move = next, nil
	}
	return changed
}

// whileMoving returns the entries of t as Consul has to remember them. The mover may die before or after the switch, so
// they don't say where its folder is.
func (t *table) whileMoving(m move) owners {
	during := *t
	during.reassign([]string{m.Folder}, func(folder string, present owner) owner {
		if strings.HasPrefix(folder, m.Folder) && present.In != m.To {
			return owner{In: unknown, Was: unknown, Turn: t.Folders.lastTurn() + 1}
		}
		return present
	})
	return during.Folders
}
