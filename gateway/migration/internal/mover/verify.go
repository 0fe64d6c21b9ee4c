package mover

import (
	"context"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
)

// This file finds the writes that an adoption has missed because they are in no journal, such as those of Consul's direct
// clients. Entry.ConsulIndex promises that all writes up to it were copied, and ringkv folders and ringkv finish report the
// later ones. So the switch stores only the index at which the copy began, and the mover raises it afterwards:
//
//	copy begins at 100 ──► a at 120 is copied, b at 130 isn't ──► switch at 200 ──► b is stored again, at 205 ──► raise to 200
//
// If the mover dies before the end, the copied keys are reported too.

// copiedIndexes says which of Consul's writes an adoption has copied.
type copiedIndexes struct {
	first uint64            // all writes up to this index were copied
	later map[string]uint64 // the ModifyIndex that a pass last saw of each key, if it is above first
}

// noteCopiedIndex records that a pass has seen p.
func (m *mover) noteCopiedIndex(p *consul.KVPair) {
	if m.tracker != nil && m.isAdoption() && p.ModifyIndex > m.copied.first {
		m.copied.later[p.Key] = p.ModifyIndex
		m.consulIndex = max(m.consulIndex, p.ModifyIndex)
	}
}

// verify raises the ConsulIndex of the folders that an adoption has switched, and adds the writes and deletions that it
// has missed to res.
func (m *mover) verify(ctx context.Context, res *result) error {
	switched, err := m.Read(ctx)
	if err != nil {
		return err
	}
	for _, folder := range ownership.Outermost(m.movingFolders()) {
		deletions := m.newDeletionSearch(switched, folder, m.moves)
		deletions.ownTurn = m.nextTurn()
		scan := consulScan{agent: m.agent, wanted: m.moves, after: m.copied.first, progress: m.progress, phase: phaseVerify,
			onName: deletions.noteInConsul}
		_, err := scan.each(ctx, folder, func(p *consul.KVPair) error {
			if p.ModifyIndex <= m.copied.first || p.ModifyIndex == m.copied.later[p.Key] {
				return nil
			}
			if p.ModifyIndex > m.consulIndex { // its index shows it later, too
				res.addIfLost(switched, p)
				return nil
			}
			res.lostWrites.add(p.Key)
			return m.raiseIndex(ctx, p)
		})
		if err == nil {
			err = deletions.run(ctx, &res.lostDeletions)
		}
		if err != nil {
			return err
		}
	}
	_, err = m.Edit(ctx, func(t *ownership.Table) (changed bool) {
		for folder, entry := range t.Folders {
			if entry.Turn == m.nextTurn() && entry.IsAdopted() && entry.ConsulIndex == m.copied.first {
				entry.ConsulIndex, changed = m.consulIndex, true
				t.Folders[folder] = entry
			}
		}
		return changed
	})
	return err
}

// raiseIndex gives a key in Consul a new ModifyIndex, with the same value, flags and holder. Consul keeps the index if a write
// changes nothing, so one transaction changes the flags, and changes them back.
func (m *mover) raiseIndex(ctx context.Context, p *consul.KVPair) error {
	_, err := m.fencedTxn(ctx,
		&consul.KVTxnOp{Verb: consul.KVCAS, Key: p.Key, Index: p.ModifyIndex, Flags: p.Flags ^ 1},
		&consul.KVTxnOp{Verb: consul.KVSet, Key: p.Key, Flags: p.Flags, Value: p.Value})
	if err == nil {
		return nil
	}
	// A direct client may have written or deleted the key again, which does as well.
	if now, readErr := m.agent.Get(ctx, p.Key); readErr == nil && (now == nil || now.ModifyIndex > m.consulIndex) {
		return nil
	}
	return err
}
