package migration

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file enters the folders of -from-consul into the table. From then on they are a fact of the cluster,
// which programs without that flag obey too. No entry may hide a key that ringkv has.

// lacks returns the folders of flag for which the table has no entry.
func (t *table) lacks(flag Folders) []string {
	return slices.DeleteFunc(slices.Clone(flag), func(folder string) bool {
		_, _, found := t.Folders.of(folder)
		return found
	})
}

// addFolders enters the folders of -from-consul that t lacks. They are Consul's, unless an earlier table was lost.
func (m *Migration) addFolders(ctx context.Context, t *table) (rec record.Record, err error) {
	planned := &table{Folders: maps.Clone(t.Folders)}
	var inherited owners
	if len(t.Folders) == 0 {
		if inherited, err = m.inherit(ctx); err != nil {
			return rec, err
		}
		maps.Copy(planned.Folders, inherited)
	}
	l, added := newLayout(planned, m.Folders), t.lacks(m.Folders)
	isNew := func(key string) bool {
		_, _, known := t.Folders.of(key)
		_, entry, _ := l.owners.of(key)
		return !known && entry.In == inConsul
	}
	checkEmpty := func(folders []string) error {
		for _, folder := range folders {
			key, err := m.firstKey(ctx, l, folder, isNew, func(string, record.Version) bool { return true })
			if err != nil {
				return err
			} else if key != "" {
				return &hiddenKey{folder, key}
			}
		}
		return nil
	}
	if err := checkEmpty(added); err != nil {
		return rec, err
	}
	// A folder with older entries inside is left to enforce, which checks those.
	enforced := slices.DeleteFunc(slices.Clone(added), func(folder string) bool {
		return slices.ContainsFunc(slices.Collect(maps.Keys(t.Folders)), span{folder, true}.overlaps)
	})
	var before, after table // both zero if another gateway has entered the folders
	rec, err = m.update(ctx, func(t *table) bool {
		if before, after = (table{}), (table{}); len(t.lacks(m.Folders)) == 0 {
			return false
		}
		before = *t
		if t.Folders = maps.Clone(t.Folders); len(t.Folders) == 0 {
			maps.Copy(t.Folders, inherited)
		}
		for _, folder := range t.lacks(m.Folders) {
			t.Folders[folder] = owner{In: inConsul, Since: m.Router.Now().UTC()}
		}
		t.Enforced = outermost(slices.Concat(t.Enforced, enforced))
		t.Move = nil // it has planned without these folders
		after = *t
		return true
	})
	if err != nil {
		return rec, tableError(err)
	} else if after.Folders == nil {
		return rec, nil
	}
	// Other programs have taken writes until they saw the entries. If there may have been one, they are withdrawn.
	poll.Pause(ctx, drainTime)
	doubt, withdraw := checkEmpty(added), false
	if doubt == nil {
		return rec, nil
	}
	rec, err = m.update(ctx, func(t *table) bool {
		// Otherwise the key may be a mover's copy.
		if withdraw = t.Move == nil && t.Folders.lastTurn() == after.Folders.lastTurn(); withdraw {
			t.Folders, t.Enforced = before.Folders, before.Enforced
		}
		return withdraw
	})
	if err != nil {
		return rec, tableError(err)
	} else if withdraw {
		return rec, doubt
	}
	return rec, nil
}

// firstKey returns the first of ringkv's keys in a folder that is wanted and matches, "" if there is none.
func (m *Migration) firstKey(ctx context.Context, l *layout, folder string, wanted func(key string) bool,
	matches func(key string, v record.Version) bool) (string, error) {
	for keys, err := range m.listed(ctx, l, folder, wanted, consistent) {
		if err != nil {
			return "", tableError(err)
		}
		for _, k := range keys {
			if matches(k.Key, k.Version) {
				return k.Key, nil
			}
		}
	}
	return "", nil
}

// A hiddenKey is the refusal of -from-consul. Its text, for the log and for operators, names the key. The problem
// that clients get doesn't, since they may have no right to see it.
type hiddenKey struct{ folder, key string }

func (h *hiddenKey) Error() string { return h.text(", such as " + quoted(h.key, longName)) }

func (h *hiddenKey) Unwrap() error {
	return httpapi.NotReady.WithDetail(h.text(" (ringkv folders names one)"))
}

func (h *hiddenKey) text(example string) string {
	return fmt.Sprintf("-from-consul %s would hide keys that ringkv has%s: name only folders that are still in "+
		"Consul, or first delete ringkv's copies", quoted(Folders{h.folder}.String(), shortName), example)
}

// strayKey returns a key that was written in ringkv although Consul has its folder, "" if there is none. It may be a
// copy of a move that has failed.
func (m *Migration) strayKey(ctx context.Context, l *layout, folder string) (string, error) {
	return m.firstKey(ctx, l, folder, func(key string) bool { return l.storeOf(key) == inConsul },
		func(key string, v record.Version) bool {
			if !l.isStray(record.Record{Key: key, Version: v}) { // old copies needn't be read
				return false
			}
			rec, err := m.Store.Get(ctx, key, consistent)
			return err != nil || l.isStray(rec)
		})
}

// isStray reports whether ringkv's record of a key that is Consul's is more than the old copy that a release has left.
func (l *layout) isStray(rec record.Record) bool {
	_, entry, _ := l.owners.of(rec.Key)
	freed := rec.Lock != nil && rec.Holder() == "" // the nodes do that to the old copy of a lock
	return entry.Turn == 0 || rec.Known().Moment().After(entry.Since) && !freed
}

// enforce has all programs obey the entries that release 0.4 has made for the folders of -from-consul. That release
// let gateways drop the flag, and then store keys in Consul's folders. Where that may have happened, those gateways
// must go on serving them.
func (m *Migration) enforce(ctx context.Context, l *layout) error {
	var safe []string
	for _, folder := range m.Folders {
		if inAny(l.table.Enforced, folder) {
			continue
		}
		key, err := m.strayKey(ctx, l, folder)
		if err != nil {
			return err
		} else if key == "" {
			safe = append(safe, folder)
		} else {
			m.Log.Warn("ringkv has keys in a folder that is Consul's, from an unfinished move or from programs without "+
				"-from-consul. Those programs still serve them, and ringkv adopt replaces them", "key", key)
		}
	}
	if len(safe) == 0 {
		return nil
	}
	_, err := m.update(ctx, func(t *table) bool {
		t.Enforced = outermost(append(t.Enforced, safe...))
		return true
	})
	return err
}
