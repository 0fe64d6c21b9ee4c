package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file enters the folders of -from-consul into the table. From then on they are a fact of the cluster,
// which programs without that flag obey too. No entry may hide a key that ringkv has:
//
//	no key in ringkv? ──► entering: all programs refuse ──► leaseWait ──► still no key? ──► Consul's
//
// No gateway serves a folder that is entering. So if this one dies, the next one with the flag does the check.

// lacks returns the folders of flag for which the table has no entry.
func (t *table) lacks(flag Folders) []string {
	return slices.DeleteFunc(slices.Clone(flag), func(folder string) bool {
		_, _, found := t.Folders.of(folder)
		return found
	})
}

// unannounced returns those of them that aren't entering either.
func (t *table) unannounced(flag Folders) []string {
	return slices.DeleteFunc(t.lacks(flag), func(folder string) bool { return slices.Contains(t.Entering, folder) })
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
	entering, announced := t, false
	if unannounced := t.unannounced(m.Folders); len(unannounced) > 0 {
		if err := checkEmpty(unannounced); err != nil {
			return rec, err
		}
		if entering, announced, err = m.announce(ctx, m.Folders); err != nil {
			return rec, tableError(err)
		}
		m.seen.Store(entering) // so that writes outside the flag can renew their lease during the wait
	}
	var doubt error
	if len(entering.lacks(m.Folders)) > 0 { // otherwise another gateway has entered them
		if copied, err := m.awaitCopy(ctx, entering); err != nil {
			doubt = m.copyError(err)
		} else {
			poll.Pause(ctx, leaseWait)
			entering, doubt = copied, checkEmpty(added)
		}
	}
	if _, found := errors.AsType[*hiddenKey](doubt); doubt != nil && !found && !announced {
		return rec, doubt // one failed list must not make a whole fleet begin again
	}
	return m.endEntering(ctx, doubt, func(now *table) bool {
		// After another change, other programs may have taken writes again.
		unchanged := now.version == entering.version && len(now.unannounced(m.Folders)) == 0 &&
			maps.Equal(now.Folders, t.Folders)
		if unchanged {
			now.enter(m.Folders, inherited, m.Router.Now())
		}
		return unchanged
	})
}

// announce makes the new folders of a -from-consul entering. It reports whether no other program has done so.
func (m *Migration) announce(ctx context.Context, flag Folders) (t *table, announced bool, err error) {
	t, err = m.edit(ctx, func(t *table) bool {
		more := t.unannounced(flag)
		t.Entering, announced = append(t.Entering, more...), len(more) > 0
		return announced
	})
	return t, announced, err
}

// endEntering withdraws the entering folders if there is a doubt, and otherwise tries enter. It returns the table's
// record if that has all folders of -from-consul afterwards.
func (m *Migration) endEntering(ctx context.Context, doubt error, enter func(*table) bool) (record.Record, error) {
	lacking := false
	rec, err := m.update(ctx, func(t *table) bool {
		if lacking = len(t.lacks(m.Folders)) > 0; !lacking || doubt == nil && !enter(t) {
			return false
		}
		t.Entering = slices.DeleteFunc(t.Entering, func(f string) bool { return slices.Contains(m.Folders, f) })
		lacking = doubt != nil
		return true
	})
	if err != nil {
		return rec, tableError(err)
	} else if t, err := decodeTable(rec); err == nil {
		m.seen.Store(t)
	}
	if lacking {
		return rec, cmp.Or(doubt, errEntering)
	}
	return rec, nil
}

var errEntering = notReady("this gateway is still entering its -from-consul into %s: try again", record.FoldersKey)

// enter gives Consul the folders of flag that t lacks, unless inherited says otherwise.
func (t *table) enter(flag Folders, inherited owners, now time.Time) {
	for _, folder := range t.lacks(flag) {
		// A folder with entries of release 0.4 inside is left to enforce, which checks those.
		if !slices.ContainsFunc(slices.Collect(maps.Keys(t.Folders)),
			func(inner string) bool { return strings.HasPrefix(inner, folder) && !inAny(t.Enforced, inner) }) {
			t.Enforced = outermost(append(t.Enforced, folder))
		}
	}
	maps.Copy(t.Folders, inherited)
	for _, folder := range t.lacks(flag) {
		t.Folders[folder] = owner{In: inConsul, Since: now.UTC()}
	}
	t.Move = nil // it has planned without these folders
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
			m.Log.Warn("ringkv has keys in a folder that is Consul's, from programs without "+
				"-from-consul or from a move that release 0.4 hasn't finished. Those programs still serve them, and "+
				"ringkv adopt -replace drops them", "key", key)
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
