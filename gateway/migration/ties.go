package migration

import (
	"context"
	"maps"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
)

// This file records ties, so that no move separates a lock from the keys that it guards. A transaction can't span both
// stores, and a program such as Vault checks its lock in each write. So for each such lock, gateways note in the
// ownership table the folder whose keys are used in transactions with the lock. That note is a tie. Unless the operator
// passes -split, movers refuse a move that would split the lock and that folder's keys between the two stores.

// maxTieBytes bounds the total length of the lock and folder names in all ties, to keep the ownership table small. Ties
// beyond this limit aren't recorded.
const maxTieBytes = 8 << 10

// vaultLock is the suffix of the key that Vault uses as its lock. That lock is tied to Vault's whole folder, including
// keys that Vault hasn't written yet.
const vaultLock = "/core/lock"

// widenTies returns a copy of t in which each lock of the transaction ops is tied to a folder that also contains the
// transaction's other keys. It returns nil if that changes nothing, or if the result would exceed maxTieBytes.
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
			if other.KV == nil || (!consulapi.IsTree(other.KV) && ownership.FolderOf(other.KV.Key) == ownership.FolderOf(lock)) {
				continue // no tie is needed, since a move never separates keys of the same folder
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

// noteTies records in the ownership table which folders a successful transaction has used together with a lock. It
// gives up on an error, or if another request is recording ties at the moment. That is acceptable, because programs
// repeat such transactions, and each one tries again.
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
