package ownership

import (
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
	consul "github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/record"
)

// This file tells an old copy, which a move has left in the store that no longer owns the key, from a value or a lock
// that some client has put there since. A later move may overwrite an old copy, but must not silently destroy what a
// client has written or locked.

// IsStray reports whether rec is a stray: a record that a client has written in ringkv while Consul owned its key. There
// may be such records under a former pin, and data of release 0.4 may have them in any folder.
// The writer's clock may be wrong, so the record's time alone can't tell a stray from an
// old copy that a move has left. Therefore an adoption writes under versions that identify a mover as the writer
// (record.AsCopy), and a release deletes the folder. One of 0.13 has stored marks for the versions that it left.
func (v *View) IsStray(rec record.Record, marks Marks) bool {
	entry := v.EntryOf(rec.Key)
	sinceSwitch := entry.Turn == 0 || rec.Known().Moment().After(entry.Since)
	list := marks.of(entry)
	if (sinceSwitch && rec.Known().IsCopy()) || list.has(rec.Known()) {
		return false
	}
	for pin, turn := range v.Table.FormerPins {
		if turn >= entry.Turn && (Patterns{pin}).Has(rec.Key) {
			return true // a release has skipped pinned keys, so Consul may never have got this value
		}
	}
	return (sinceSwitch || entry.Marked || list.IsComplete) && !entry.isKnownCopy(rec)
}

// MayBeStray is like IsStray, but is also true where a stray can't be told from an old copy. That is the case if the
// mover of a release ended before it had deleted or marked the old copies.
func (v *View) MayBeStray(rec record.Record, marks Marks) bool {
	entry := v.EntryOf(rec.Key)
	return v.IsStray(rec, marks) || (entry.Release != "" && !entry.isKnownCopy(rec) && !marks.of(entry).has(rec.Known()))
}

// isKnownCopy reports whether rec counts as an old copy: either its version identifies a mover as its writer, or it is
// a lock that was held during the release, and that ringkv has rewritten since because its session ended.
func (e Entry) isKnownCopy(rec record.Record) bool {
	return rec.Known().IsCopy() || (rec.Lock != nil && rec.Holder() == "" && e.Locks.has(FilterInRingkv(rec)))
}

// IsLostWrite reports whether a client has written p directly in Consul after ringkv adopted its folder.
func (v *View) IsLostWrite(p *consul.KVPair) bool {
	entry := v.EntryOf(p.Key)
	// The end of a session raises a lock's ModifyIndex without any client's write. onlyUnlocked recognizes that case:
	// the key is free, and entry.Locks, the Bloom filter of the locks that were held at the adoption, has the key with
	// its present LockIndex. A client's write would have changed the LockIndex, by raising it or by resetting it to 0.
	// A new key and a LockIndex of 0 are ruled out separately, since a full Bloom filter matches everything.
	mayHaveBeenHeld := p.CreateIndex <= entry.ConsulIndex && p.LockIndex > 0
	onlyUnlocked := p.Session == "" && mayHaveBeenHeld && entry.Locks.has(FilterInConsul(p))
	return entry.IsAdopted() && p.ModifyIndex > entry.ConsulIndex && !onlyUnlocked
}

// MayHideWrite reports whether p is a lock with a value, whose last change IsLostWrite takes for the end of a session.
// Its holder may have written that value directly in Consul before, which has left no other trace.
func (v *View) MayHideWrite(p *consul.KVPair) bool {
	entry := v.EntryOf(p.Key)
	return entry.IsAdopted() && p.ModifyIndex > entry.ConsulIndex && len(p.Value) > 0 && !v.IsLostWrite(p)
}

// HasOtherHolder reports whether a client that bypasses the gateways holds Consul's old copy of an adopted lock (the
// argument old). It is false if that copy is held by holder, the session that holds the lock in ringkv, or if the mover
// of a release has written the copy. It is also false if the copy's session has held it since before the adoption,
// unless that adoption had -no-copy, and so didn't copy the lock.
func (v *View) HasOtherHolder(old *consul.KVPair, holder string) bool {
	entry := v.EntryOf(old.Key)
	return old.Session != "" && !strings.EqualFold(old.Session, holder) &&
		(old.ModifyIndex > entry.ConsulIndex || entry.NoCopy) && !IsMoversLock(old)
}

// IsMoversLock reports whether the mover of a release has written the lock p in Consul. A mover acquires the key twice
// in the transaction that creates it, which no client has a reason to do. This evidence remains if the mover dies.
func IsMoversLock(p *consul.KVPair) bool { return p.LockIndex == 2 && p.CreateIndex == p.ModifyIndex }

// A LockFilter is a Bloom filter of the locks that were held when a folder switched stores. The old store frees its copy
// of such a lock when the session ends, and that change must not be taken for a client's write.
type LockFilter uint64

func (f LockFilter) has(lock LockFilter) bool { return f&lock == lock }

// FilterInConsul returns a Bloom filter that contains only the lock p in Consul, identified by its key and LockIndex.
func FilterInConsul(p *consul.KVPair) LockFilter {
	return filterOf(p.Key + " " + strconv.FormatUint(p.LockIndex, 10))
}

// FilterInRingkv returns a Bloom filter that contains only the lock rec in ringkv, identified by its key and value.
func FilterInRingkv(rec record.Record) LockFilter { return filterOf(rec.Key + " " + string(rec.Value)) }

func filterOf(text string) LockFilter {
	const bits = 48 // the filter is stored as a JSON number, and those are exact only up to 2^53
	hash := xxhash.Sum64String(text)
	return 1<<(hash%bits) | 1<<(hash/bits%bits)
}
