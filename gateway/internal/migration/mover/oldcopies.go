package mover

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/record"
)

// This file keeps a move from destroying values that exist only in the new store. A move may overwrite old copies, but
// needs -replace for strays in ringkv (see ownership.View.IsStray), and for values that were left behind in Consul.

// strays are the keys that a client has written in ringkv while Consul owned them, and that an adoption overwrites.
type strays struct {
	Replaced      []string `json:"replaced_in_ringkv,omitempty"` // of the first maxNames, those that the client may read
	ReplacedCount int      `json:"replaced_in_ringkv_count,omitempty"`
}

// add counts n more strays, of which keys names the first ones.
func (s *strays) add(keys []string, n int) {
	s.Replaced = append(s.Replaced, keys[:min(len(keys), maxNames-len(s.Replaced))]...)
	s.ReplacedCount += n
}

// losesValue reports whether writing next destroys the value of held.
func losesValue(held, next record.Record) bool {
	return held.Exists() && (next.Deleted || next.Flags != held.Flags || !bytes.Equal(next.Value, held.Value))
}

// checkReplaced refuses to overwrite a stray with another value, unless the operator has allowed that.
func (m *mover) checkReplaced(held, next record.Record) error {
	if !m.isAdoption() || m.replace || !losesValue(held, next) || !m.view.IsStray(held) {
		return nil
	}
	return refuseKey("%s was written in ringkv while Consul had its folder, by a program without -from-consul or a "+
		"request that failed. It would be lost: copy it into Consul if you need it, or add -replace to drop it", next.Key)
}

// checkStrays refuses an adoption before its first write if it would overwrite a stray.
func (m *mover) checkStrays(ctx context.Context) error {
	if m.noCopy || !m.isAdoption() || m.replace {
		return nil
	}
	key, err := m.FirstStray(ctx, m.view, m.Folder)
	if key != "" {
		_, err = m.pass(ctx, nil) // compare the stores, since a stray with the same value as Consul's is no obstacle
	}
	return err
}

// checkLeftBehind refuses a release that would overwrite or delete a value that ringkv never had: one that an adoption
// without a copy, or the end of a pin, has left in Consul.
func (m *mover) checkLeftBehind(inConsul *consul.KVPair) error {
	entry := m.view.EntryOf(inConsul.Key)
	written := inConsul.ModifyIndex
	if inConsul.Session == "" && inConsul.LockIndex > 0 {
		written = inConsul.CreateIndex // the end of a session has raised the ModifyIndex without changing the value
	}
	cause := "adopt -no-copy"
	switch {
	case m.replace:
		return nil
	case entry.NoCopy && written <= entry.ConsulIndex:
	case !m.hasCompared && m.Current().LeftInConsul(inConsul.Key): // a later pass would find this mover's own writes
		cause = "an earlier entry of -consul-keys"
	default:
		return nil
	}
	return refuseKey(cause+" has left %s in Consul, and its value would be lost: copy it into ringkv if you need "+
		"it, or add -replace to drop it", inConsul.Key)
}

// markOldCopies marks the keys that a release has left in ringkv as copies, by storing each value again, and then sets
// Marked in the table. It runs after the switch, so that no client sees the new versions. It needs no fence, because it
// changes no value.
func (m *mover) markOldCopies(ctx context.Context) error {
	slices.SortFunc(m.unmarked, record.Version.Compare)
	writes, running := errgroup.WithContext(ctx)
	writes.SetLimit(concurrentWrites)
	for keys, err := range m.Scan(running, m.view, m.Folder, m.moves, consistent) {
		if err != nil {
			return cmp.Or(writes.Wait(), err)
		}
		for _, k := range keys {
			if _, seen := slices.BinarySearchFunc(m.unmarked, k.Version, record.Version.Compare); seen {
				writes.Go(func() error { return m.markOldCopy(running, k.Key, k.Version) })
			}
		}
	}
	if err := writes.Wait(); err != nil {
		return err
	}
	_, err := m.Edit(ctx, func(t *ownership.Table) (changed bool) {
		for folder, entry := range t.Folders {
			if entry.Release == m.ID {
				entry.Marked, changed = true, true
				t.Folders[folder] = entry
			}
		}
		return changed
	})
	return err
}

// markOldCopy marks a key as a copy, provided that it still has a version, and that Consul still owns it.
func (m *mover) markOldCopy(ctx context.Context, key string, version record.Version) error {
	var readErr error
	_, _, err := m.Store.Change(record.AsCopy(ctx), key, func(held record.Record) *record.Record {
		var view *ownership.View
		if view, readErr = m.Read(ctx); readErr != nil || view.StoreOf(key) != ownership.Consul || held.Known() != version {
			return nil
		}
		return &record.Record{Key: key, Type: held.Type, Flags: held.Flags, Value: held.Value, Lock: held.Lock}
	})
	return cmp.Or(err, readErr)
}

// oldKeys tells the operator how to delete the old copies that an adoption has left in Consul.
type oldKeys struct {
	ConsulAddress string `json:"consul_address"` // as seen from this gateway
	// Folders may be deleted recursively in Consul. It is empty if that could delete more than old copies.
	Folders []string `json:"folders,omitempty"`
}

// oldKeys must be called before the switch. It names no folders if one is the root, which holds the placement, if pins
// have live keys in one, or if a subfolder was adopted earlier, which may have left keys that were never copied.
func (m *mover) oldKeys() *oldKeys {
	folders := ownership.Outermost(m.movingFolders())
	if slices.ContainsFunc(folders, func(folder string) bool {
		return folder == "" || len(m.Current().PinsBelow(folder)) > 0 || m.view.Locate(ownership.Prefix(folder)).InRingkv
	}) {
		folders = nil
	}
	return &oldKeys{m.ConsulAddress, folders}
}
