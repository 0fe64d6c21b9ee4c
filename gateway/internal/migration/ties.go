package migration

import (
	"context"
	"maps"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/internal/consulapi"
)

// This file keeps a move from cutting writes off from their lock. A transaction can't span both stores, and a program
// such as Vault checks its lock in each write. So gateways note such transactions in the table, and movers refuse to
// part their keys.

// ties has, by the key of a lock, the smallest folder with all keys that transactions have used beside it.
type ties map[string]string

// maxTieBytes bounds the names of all ties, since the table is read for every request. Further ones aren't noted.
const maxTieBytes = 8 << 10

// vaultLock is the end of the name of Vault's lock. It guards all that begins like it, also what Vault has yet to write.
const vaultLock = "/core/lock"

func folderOf(key string) string { return key[:strings.LastIndexByte(key, '/')+1] }

// commonFolder returns the longest folder that contains both names.
func commonFolder(a, b string) string {
	for a = folderOf(a); !strings.HasPrefix(b, a); {
		a = folderOf(a[:len(a)-1])
	}
	return a
}

// with returns the ties after a transaction, or nil if that adds nothing to them.
func (t ties) with(ops consul.TxnOps) (more ties) {
	for _, op := range ops {
		if op.KV == nil || !slices.Contains(lockVerbs, op.KV.Verb) {
			continue
		}
		lock := op.KV.Key
		folder, known := t[lock]
		if root, isVault := strings.CutSuffix(lock, vaultLock); isVault && !known {
			folder, known = root+"/", true
		}
		for _, other := range ops {
			if other.KV == nil || !consulapi.IsTree(other.KV) && folderOf(other.KV.Key) == folderOf(lock) {
				continue // no move parts these
			} else if !known {
				folder, known = other.KV.Key, true
			}
			folder = commonFolder(folder, other.KV.Key)
		}
		if before, had := t[lock]; known && (!had || folder != before) {
			if more == nil {
				more = ties{}
				maps.Copy(more, t)
			}
			more[lock] = folder
		}
	}
	size := 0
	for lock, folder := range more {
		size += len(lock) + len(folder)
	}
	if size > maxTieBytes {
		return nil
	}
	return more
}

var lockVerbs = []consul.KVOp{consul.KVCheckSession, consul.KVLock, consul.KVUnlock}

// noteTies enters the ties of a transaction that has succeeded. If that fails, or another request is at it, the next
// such transaction does it.
func (m *Migration) noteTies(ctx context.Context, l *layout, ops consul.TxnOps) {
	if l.table.Ties.with(ops) == nil || !m.noting.TryLock() {
		return
	}
	defer m.noting.Unlock()
	_, _ = m.update(ctx, func(t *table) bool {
		more := t.Ties.with(ops)
		if more != nil {
			t.Ties = more
		}
		return more != nil
	})
}

// checkTies refuses a move that leaves a lock in one store, and keys that are tied to it in the other.
func (v *mover) checkTies() error {
	ties := v.last.Load().table.Ties
	for _, lock := range slices.Sorted(maps.Keys(ties)) {
		folder := ties[lock]
		names := append([]string{lock, folder}, v.layout.below(folder)...)
		if strings.HasPrefix(v.Folder, folder) {
			names = append(names, v.Folder)
		}
		stores, touched := map[store]bool{}, false
		for _, name := range names {
			switch {
			case inAny(fixed, name):
			case v.IsPinned(name):
				stores[inConsul] = true
			case v.moves(name):
				stores[v.To], touched = true, true
			default:
				stores[v.layout.storeOf(name)] = true
			}
		}
		if !touched || len(stores) == 1 {
			continue
		}
		advice := "only a part of those can move. If they use none outside -from-consul, add -split"
		if all := commonFolder(lock, folder); !strings.HasPrefix(all, v.Folder) {
			advice = "move all of " + quoted(Folders{all}.String(), shortName) + " at once. If that program is " +
				"stopped until all has moved, add -split"
		}
		if err := v.obstacle(refuse("transactions use the lock %s with keys in %s, and would fail if those were in both "+
			"stores: %s", quoted(lock, shortName), quoted(Folders{folder}.String(), shortName), advice)); err != nil {
			return err
		}
	}
	return nil
}
