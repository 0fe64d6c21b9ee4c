package migration

import (
	"context"
	"maps"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"
)

// This file is about what an adoption leaves behind in Consul: its old keys, and clients that still lock them.

// unseenHolders is the part of a plan that names locks whose holders seem to use Consul directly.
type unseenHolders struct {
	Unseen []string `json:"unseen_holders,omitempty"`  // one key of each such session
	Silent []string `json:"silent_gateways,omitempty"` // those that may have seen the sessions, each with the reason
}

// noteHolder remembers one key for each of the first maxNames sessions that hold locks in Consul.
func (v *mover) noteHolder(p *consul.KVPair) {
	if len(v.heldKeys) < maxNames && v.heldKeys[p.Session] == "" {
		v.heldKeys[p.Session] = p.Key
	}
}

func (v *mover) findUnseenHolders(ctx context.Context) (found unseenHolders) {
	if len(v.heldKeys) == 0 {
		return found
	}
	sessions, silent := v.UnseenSessions(ctx, slices.Collect(maps.Keys(v.heldKeys)))
	for _, session := range sessions {
		found.Unseen, found.Silent = append(found.Unseen, v.heldKeys[session]), silent
	}
	slices.Sort(found.Unseen)
	return found
}

// oldKeys says how to delete what Consul still has of an adopted folder.
type oldKeys struct {
	ConsulAddress string `json:"consul_address"` // as seen from this gateway
	// Folders may be deleted recursively. It is empty if that could delete more than old copies.
	Folders []string `json:"folders,omitempty"`
}

// oldKeys goes by the layout before the switch. Consul's root has the placement, pins have live keys, and an earlier
// adoption of a subfolder may have left keys that were never copied.
func (v *mover) oldKeys() *oldKeys {
	folders := outermost(v.parts())
	if slices.ContainsFunc(folders, func(folder string) bool {
		return folder == "" || len(v.pinsBelow(folder)) > 0 || v.layout.locate([]span{{folder, true}}).ringkv
	}) {
		folders = nil
	}
	return &oldKeys{v.ConsulAddress, folders}
}

// hasOtherHolder reports whether a client of Consul itself holds old, Consul's copy of a lock that holder has in
// ringkv. A session that has held the copy since before the adoption doesn't count, unless the lock wasn't copied.
func (l *layout) hasOtherHolder(old *consul.KVPair, holder string) bool {
	_, entry, _ := l.owners.of(old.Key)
	return old.Session != "" && !strings.EqualFold(old.Session, holder) &&
		(old.ModifyIndex > entry.ConsulIndex || entry.NoCopy) && !isMoversLock(old)
}

func (o owner) isAdopted() bool { return o.In == inRingkv && o.Turn > 0 }

// AdoptedLocks returns the locks of adopted folders, each with its session in ringkv. They are those that held
// returns, and those that guard transactions, which may be free. It calls held only if some folder is adopted.
func (m *Migration) AdoptedLocks(held func() map[string]string) map[string]string {
	l := m.last.Load()
	if l == nil || !slices.ContainsFunc(l.names, func(folder string) bool { return l.owners[folder].isAdopted() }) {
		return nil
	}
	holders := map[string]string{}
	for key := range l.table.Ties {
		holders[key] = ""
	}
	maps.Copy(holders, held())
	maps.DeleteFunc(holders, func(key, _ string) bool {
		_, entry, _ := l.owners.of(key)
		return !entry.isAdopted() || m.IsPinned(key)
	})
	return holders
}

// HasOtherHolder takes Consul's copy of one of the AdoptedLocks, and its session in ringkv. It reports whether a client
// of Consul itself holds that copy.
func (m *Migration) HasOtherHolder(old *consul.KVPair, holder string) bool {
	l := m.last.Load()
	return l.storeOf(old.Key) == inRingkv && l.hasOtherHolder(old, holder)
}
