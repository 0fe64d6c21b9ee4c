package follower

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file adds the folders of -from-consul to the ownership table, as Consul's. From then on, nodes and gateways
// without the flag refuse their keys. That must not hide a key that ringkv has, so a new folder is first listed in
// Table.Entering, and is checked for keys before and after all writers have learned of that:
//
//	no key in ringkv? ──► entering: everybody refuses the folder ──► LeaseWait ──► still no key? ──► Consul's
//
// No gateway serves a folder in Table.Entering. So if this gateway dies, the next one with the flag repeats the check.

// enterFolders adds the folders of -from-consul that t lacks to the ownership table, and returns the table's record
// afterwards. The folders become Consul's, unless they inherit other owners from a table that was lost with all
// nodes, or from a restored backup.
func (f *Follower) enterFolders(ctx context.Context, t *ownership.Table) (rec record.Record, err error) {
	flag := f.Flags.FromConsul
	var inherited ownership.Entries
	if len(t.Folders) == 0 {
		if inherited, err = f.inheritedEntries(ctx); err != nil {
			return rec, err
		}
	}
	if len(inherited) == 0 && slices.Contains(unannounced(t, flag), "") {
		if t, err = f.adoptNativeFolders(ctx, t); err != nil {
			return rec, err
		}
	}
	planned := &ownership.Table{Folders: maps.Clone(t.Folders)}
	maps.Copy(planned.Folders, inherited)
	view := ownership.NewView(planned, f.Flags)
	becomesConsuls := func(key string) bool {
		_, _, hasEntry := t.Folders.Of(key)
		return !hasEntry && view.StoreOf(key) == ownership.Consul
	}
	checkEmpty := func(folders []string) error {
		for _, folder := range folders {
			if key, err := f.FirstKey(ctx, view, folder, becomesConsuls); err != nil {
				return err
			} else if key != "" {
				return &HiddenKeyError{folder, key}
			}
		}
		return nil
	}
	announced, isAnnouncer := t, false
	if folders := unannounced(t, flag); len(folders) > 0 {
		if err := checkEmpty(folders); err != nil {
			return rec, err
		}
		if announced, isAnnouncer, err = f.announce(ctx, flag); err != nil {
			return rec, tableError(err)
		}
		// Publish the changed table at once. Only a current view renews the lease, which writes to other folders need
		// while this function waits.
		f.publish(ownership.NewView(announced, f.Flags))
	}
	var checkErr error
	if len(announced.Missing(flag)) > 0 { // otherwise another gateway has added the folders meanwhile
		if copied, err := f.awaitTableCopy(ctx, announced); err != nil {
			checkErr = f.tableCopyError(err)
		} else {
			poll.Pause(ctx, LeaseWait)
			announced, checkErr = copied, checkEmpty(t.Missing(flag))
		}
	}
	if _, found := errors.AsType[*HiddenKeyError](checkErr); checkErr != nil && !found && !isAnnouncer {
		// This gateway couldn't check whether ringkv has keys in the new folders of -from-consul. Leave the folders
		// in Table.Entering, because another gateway has put them there, and that gateway's check may still succeed.
		// Removing them would make all gateways start over because of one failed list.
		return rec, checkErr
	}
	return f.endEntering(ctx, checkErr, func(stored *ownership.Table) bool {
		// Give the new folders to Consul only if the ownership table hasn't changed since this gateway began to check
		// that ringkv has no keys in them. After a change, other processes may have acknowledged writes to those
		// folders.
		unchanged := stored.Version == announced.Version && len(unannounced(stored, flag)) == 0 &&
			maps.Equal(stored.Folders, t.Folders)
		if unchanged {
			addEntries(stored, flag, inherited, f.Router.Now())
		}
		return unchanged
	})
}

// unannounced returns those of the folders that are in neither t.Folders nor t.Entering.
func unannounced(t *ownership.Table, folders ownership.Folders) []string {
	return slices.DeleteFunc(t.Missing(folders), func(folder string) bool { return slices.Contains(t.Entering, folder) })
}

// announce adds the folders that the ownership table lacks to Table.Entering, so that all processes refuse their keys.
// isAnnouncer is false if other processes had already added all of them.
func (f *Follower) announce(ctx context.Context, folders ownership.Folders) (t *ownership.Table, isAnnouncer bool, err error) {
	t, err = f.Edit(ctx, func(t *ownership.Table) bool {
		more := unannounced(t, folders)
		t.Entering, isAnnouncer = append(t.Entering, more...), len(more) > 0
		return isAnnouncer
	})
	return t, isAnnouncer, err
}

// endEntering removes the folders of -from-consul from Table.Entering. checkErr is the result of the check that ringkv
// has no keys in them. If checkErr is nil, endEntering first calls the callback enter to give the folders an owner, and
// changes nothing if that returns false. It returns an error unless the ownership table has an owner for all folders of
// -from-consul afterwards.
func (f *Follower) endEntering(ctx context.Context, checkErr error, enter func(*ownership.Table) bool) (record.Record, error) {
	flag, lacking := f.Flags.FromConsul, false
	rec, err := f.editRecord(ctx, func(t *ownership.Table) bool {
		lacking = len(t.Missing(flag)) > 0
		if !lacking || (checkErr == nil && !enter(t)) {
			return false
		}
		t.Entering = slices.DeleteFunc(t.Entering, func(folder string) bool { return slices.Contains(flag, folder) })
		lacking = checkErr != nil
		return true
	})
	if err != nil {
		return rec, tableError(err)
	}
	if lacking {
		return rec, cmp.Or(f.publishRecord(rec), checkErr, errEntering)
	}
	return rec, nil
}

var errEntering = httpapi.NotReadyf("this gateway is still entering its -from-consul into %s: try again", record.FoldersKey)

// addEntries copies inherited, the owners from a lost ownership table, into t. flag has the folders of -from-consul:
// Consul becomes the owner of each of them that still has no owner.
func addEntries(t *ownership.Table, flag ownership.Folders, inherited ownership.Entries, now time.Time) {
	for _, folder := range t.Missing(flag) {
		// Enforce the new folder, so that nodes and gateways without -from-consul obey its owner too. Don't do so
		// yet if it has a subfolder in the ownership table that isn't enforced. That subfolder may hold strays, keys
		// that clients have written in ringkv while Consul owned them, and those clients would stop seeing them.
		// Follower.enforce looks for strays later.
		if !slices.ContainsFunc(slices.Collect(maps.Keys(t.Folders)),
			func(inner string) bool { return strings.HasPrefix(inner, folder) && !t.Enforced.Contain(inner) }) {
			t.Enforced = ownership.Outermost(append(t.Enforced, folder))
		}
	}
	maps.Copy(t.Folders, inherited)
	for _, folder := range t.Missing(flag) {
		t.Folders[folder] = ownership.Entry{In: ownership.Consul, Since: now.UTC()}
	}
	t.Move = nil // cancel any running move, because its mover doesn't know of the new folders
}

// A HiddenKeyError says that -from-consul is refused, because ringkv has a key in one of the flag's new folders. Its
// text names the key, for the log and for operators. Clients get the wrapped error, which omits the key, because they
// may lack permission to read it.
type HiddenKeyError struct{ folder, Key string }

func (h *HiddenKeyError) Error() string {
	return h.text(", such as " + httpapi.QuoteName(h.Key, httpapi.LongName))
}

func (h *HiddenKeyError) Unwrap() error {
	return httpapi.NotReady.WithDetail(h.text(" (ringkv folders names one)"))
}

func (h *HiddenKeyError) text(example string) string {
	return fmt.Sprintf("-from-consul %s would hide keys that ringkv has%s: restart this gateway with a "+
		"-from-consul that names only folders without keys in ringkv. Or restart it without that flag, rename those keys "+
		"with ringkv mv or delete them, and add the flag again", httpapi.QuoteName(ownership.Folders{h.folder}.String(), httpapi.ShortName), example)
}

// enforce adds the folders of -from-consul to Table.Enforced, so that nodes and gateways without that flag obey the
// folders' owners too. Table.Enforced may lack a folder because addEntries has left it out, or because release 0.4
// wrote the ownership table, which had no such field. enforce skips a
// folder with strays (see FirstStray): gateways without -from-consul have stored those keys, and must go on serving
// them.
func (f *Follower) enforce(ctx context.Context, view *ownership.View) error {
	var safe []string
	for _, folder := range f.Flags.FromConsul {
		if view.Table.Enforced.Contain(folder) {
			continue
		}
		marks, err := f.ReadMarks(ctx, view)
		if err != nil {
			return tableError(err)
		}
		key, err := f.FirstStray(ctx, view, marks, folder)
		if err != nil {
			return err
		} else if key == "" {
			safe = append(safe, folder)
		} else {
			f.Log.Warn("ringkv has keys in a folder that is Consul's, from nodes or gateways without -from-consul, "+
				"or from a move that release 0.4 hasn't finished. Those nodes and gateways still serve the keys, "+
				"and ringkv adopt -replace drops the keys", "key", key)
		}
	}
	if len(safe) == 0 {
		return nil
	}
	_, err := f.Edit(ctx, func(t *ownership.Table) bool {
		t.Enforced = ownership.Outermost(append(t.Enforced, safe...))
		return true
	})
	return err
}
