package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file is about the loss of all nodes, and with them of the table. Consul still has old copies of the adopted
// folders, which must not pass for their values. It also has the table's entries, in the copy and in the mover key:
//
//	Consul's, says Consul ────────────────────────────────────────► Consul's
//	adopted, or moving ──► unknown: requests fail ──► a restore ──► ringkv's
//	                                              └─► adopt or release with -no-copy

// readNote returns the value of the mover key, and its index: 0 if there is none. Without valid entries, as from
// release 0.4, its Folders are nil.
func (m *Migration) readNote(ctx context.Context) (note moverNote, index uint64, _ error) {
	pair, err := m.Own.Get(ctx, m.MoverKey, consul.QueryOptions{})
	if pair == nil {
		return note, 0, err
	}
	if json.Unmarshal(pair.Value, &note) != nil || (&table{Format: tableFormat, Folders: note.Folders}).check() != nil {
		note.Folders = nil
	}
	return note, pair.ModifyIndex, nil
}

// earlierOwners returns the entries of a lost table by the later of the copy and the mover key, and the index of that.
// They are nil if Consul has neither.
func (m *Migration) earlierOwners(ctx context.Context, c tableCopy) (owners, uint64, error) {
	note, index, err := m.readNote(ctx)
	switch copied, copiedAt := c.lastOwners(); {
	case err != nil:
		return nil, 0, err
	case copiedAt > index && len(copied) > 0:
		return maps.Clone(copied), copiedAt, nil
	case index > 0 && note.Folders == nil: // release 0.4 didn't say what it moved
		return owners{"": {In: unknown}}, index, nil
	}
	return note.Folders, index, nil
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

// mayHaveLostFoldersOf reports whether recallFolders may have something to do.
func (t *table) mayHaveLostFoldersOf(earlier *table) bool {
	return len(t.Folders) == 0 && len(earlier.Enforced) > 0
}

// recallFolders gives a table without folders those of a migration that hadn't ended. So nodes refuse Consul's keys
// before the first gateway runs. As in enter.go, the folders are entering first, and are withdrawn if they would hide a
// key. The copy isn't replaced meanwhile, and renews no lease of the new table.
func (m *Migration) recallFolders(ctx context.Context, c tableCopy) error {
	folders, index, err := m.earlierOwners(ctx, c)
	earlier := &table{Folders: folders, Enforced: c.Table.Enforced}
	if err != nil || len(newLayout(earlier, nil).refused) == 0 {
		return err
	} else if err := m.Own.CheckCluster(ctx); err != nil {
		return err
	}
	folders.lose(m.Router.Now(), index)
	entering := new(table)
	hidden, err := m.keyHiddenBy(ctx, earlier)
	if err == nil && hidden == "" {
		if entering, _, err = m.announce(ctx, earlier.Enforced); err != nil || len(entering.Folders) > 0 {
			return err
		}
		poll.Pause(ctx, leaseWait)
		hidden, err = m.keyHiddenBy(ctx, earlier)
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	t, err := m.edit(ctx, func(t *table) bool {
		if len(t.Folders) > 0 || hidden == "" && t.version != entering.version {
			return false
		}
		announced := len(t.Entering)
		t.Entering = slices.DeleteFunc(t.Entering, func(folder string) bool { return slices.Contains(earlier.Enforced, folder) })
		if hidden != "" {
			return len(t.Entering) < announced
		}
		t.Folders, t.Enforced, t.Ties = folders, earlier.Enforced, c.Table.Ties
		t.Entering = t.lacks(t.Entering)
		t.takePinsOf(c.Table)
		return true
	})
	if err == nil && hidden == "" && len(t.Folders) == 0 {
		return errors.New("the table has changed meanwhile")
	}
	return err
}

// keyHiddenBy returns a key of ringkv in the enforced folders that t gives to Consul, "" if there is none.
func (m *Migration) keyHiddenBy(ctx context.Context, t *table) (key string, err error) {
	l := newLayout(t, nil)
	for i := 0; i < len(t.Enforced) && key == "" && err == nil; i++ {
		key, err = m.firstKey(ctx, l, t.Enforced[i], func(key string) bool { return l.storeOf(key) == inConsul },
			func(string, record.Version) bool { return true })
	}
	return key, err
}

// afterLoss is recallFolders for a program that has just read a table without folders, in rec. It returns the record
// afterwards. A cluster that has lost nothing must not need Consul, so if that doesn't answer, keepCopy does the work.
func (m *Migration) afterLoss(ctx context.Context, rec record.Record) (record.Record, error) {
	if l := m.last.Load(); l != nil && !l.fromCopy && len(l.table.Folders) == 0 {
		return rec, nil
	}
	asking, cancel := context.WithTimeout(ctx, dissentInterval)
	defer cancel()
	c, err := m.readCopy(asking, consul.QueryOptions{})
	if err != nil && m.fromCopy.Load() == nil || err == nil && len(c.Table.Enforced) == 0 {
		return rec, nil
	} else if err == nil {
		m.fromCopy.Store(c.Table) // no request is served without a table meanwhile
		ctx, cancel = context.WithTimeout(ctx, copyTimeout)
		defer cancel()
		if err = m.recallFolders(ctx, c); err == nil {
			rec, err = m.Store.Get(ctx, record.FoldersKey, consistent)
		}
	}
	if err != nil {
		return rec, notReady("an earlier cluster has left folders in Consul, and they can't be entered into %s yet: %.200v",
			record.FoldersKey, err)
	}
	return rec, nil
}

// precedes reports whether the note is from when ringkv had a folder that has been released since.
func (n moverNote) precedes(folder string, present owner) bool {
	_, then, _ := n.Folders.of(folder)
	switch {
	case present.In != inConsul:
		return false
	case then.In == inRingkv:
		return then.Turn < present.Turn
	case present.Newest.IsZero(): // the release has copied nothing, or release 0.4 has written the table since
		return false
	}
	return n.Folders == nil || then.In == unknown && then.Turn == present.Turn && !n.Copied
}

// noticeSnapshot makes a released folder unknown if the mover key is from before that. Consul has then been restored to a
// snapshot, and has the old copies again. t must have been read before the call.
func (m *Migration) noticeSnapshot(ctx context.Context, t *table) error {
	if !slices.ContainsFunc(slices.Collect(maps.Values(t.Folders)), func(o owner) bool { return o.In == inConsul && o.Turn > 0 }) {
		return nil
	}
	note, index, err := m.readNote(ctx)
	doubt := func(t *table) bool {
		next := owner{In: unknown, Was: unknown, Turn: t.Folders.lastTurn() + 1, Since: m.Router.Now().UTC()}
		return t.reassign(slices.Collect(maps.Keys(note.Folders)), func(folder string, present owner) owner {
			if index > 0 && note.precedes(folder, present) {
				return next
			}
			return present
		})
	}
	if trial := *t; err != nil || !doubt(&trial) {
		return err
	} else if err := m.Own.CheckCluster(ctx); err != nil {
		return err
	}
	_, err = m.update(ctx, func(now *table) bool { return now.version == t.version && doubt(now) })
	return err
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
				ConsulIndex: max(then.ConsulIndex, present.ConsulIndex), Locks: then.Locks}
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

// afterRestore applies record.RestoredKey, which a client has just written.
func (m *Migration) afterRestore(ctx context.Context) error {
	rec, err := m.Store.Get(ctx, record.FoldersKey, consistent)
	if err != nil {
		return tableError(err)
	}
	if _, invalid := decodeTable(rec); invalid == nil {
		_, err = m.takeRestored(ctx, rec)
	}
	return err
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

// declare changes the owner in t for a move without a copy. It never hides keys of ringkv, which may be the only ones.
func (v *mover) declare(t *table) (changed bool) {
	next := owner{In: v.To, Turn: t.Folders.lastTurn() + 1, Since: v.Router.Now().UTC()}
	if v.To == inRingkv {
		next.ConsulIndex = v.fence
		// A gateway that was killed at its first start may have left these.
		left := slices.DeleteFunc(slices.Clone(t.Entering), span{v.Folder, true}.overlaps)
		t.Entering, changed = left, len(left) < len(t.Entering)
	}
	return t.reassign([]string{v.Folder}, func(folder string, present owner) owner {
		if strings.HasPrefix(folder, v.Folder) && present.In != v.To &&
			(present.In != inRingkv || v.isEmpty && inAny(v.Folders, folder)) {
			return next
		}
		return present
	}) || changed
}

// findEmpty notes whether a release without a copy may take folders from ringkv, to undo such an adoption: ringkv has
// no key in them, and the operator can't mean folders of unknown owner.
func (v *mover) findEmpty(ctx context.Context) error {
	if !v.noCopy || v.To != inConsul || v.layout.locate([]span{{v.Folder, true}}).lost {
		return nil
	}
	key, err := v.firstKey(ctx, v.layout, v.Folder, func(key string) bool { return v.layout.storeOf(key) == inRingkv },
		func(string, record.Version) bool { return true })
	if v.isEmpty = key == "" && err == nil; v.isEmpty { // but for the keys of pins
		return v.checkLocksLeftInRingkv(ctx)
	}
	return err
}
