package migration

import (
	"context"
	"maps"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/internal/consulapi"
	"ringkv/gateway/internal/ownership"
)

// This file records ties, so that no move separates a lock from the keys that it guards. A transaction can't span both
// stores, and a program such as Vault checks its lock in each write. So gateways note in the table which folders
// transactions use together with a lock, and movers refuse to move only a part of them.

// maxTieBytes bounds the total length of the names in all ties, since requests read the table. Further ties aren't noted.
const maxTieBytes = 8 << 10

// vaultLock ends the name of Vault's lock. That lock is tied to Vault's whole folder, including keys not yet written.
const vaultLock = "/core/lock"

// widenTies returns a copy of t with the ties of a transaction added, or nil if t has them all.
func widenTies(t ownership.Ties, ops consul.TxnOps) (more ownership.Ties) {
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
			if other.KV == nil || !consulapi.IsTree(other.KV) && ownership.FolderOf(other.KV.Key) == ownership.FolderOf(lock) {
				continue // no move can separate keys of the same folder
			} else if !known {
				folder, known = other.KV.Key, true
			}
			folder = ownership.CommonFolder(folder, other.KV.Key)
		}
		if before, had := t[lock]; known && (!had || folder != before) {
			if more == nil {
				more = ownership.Ties{}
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

// noteTies enters the ties of a successful transaction into the table. If that fails, or if another request is writing
// ties at the moment, the next such transaction enters them.
func (m *Migration) noteTies(ctx context.Context, view *ownership.View, ops consul.TxnOps) {
	if widenTies(view.Table.Ties, ops) == nil || !m.tiesMu.TryLock() {
		return
	}
	defer m.tiesMu.Unlock()
	_, _ = m.follower.Edit(ctx, func(t *ownership.Table) bool {
		more := widenTies(t.Ties, ops)
		if more != nil {
			t.Ties = more
		}
		return more != nil
	})
}
