package ownership

import (
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/record"
)

// This file tells an old copy, which a move has left in the store that no longer owns the key, from a value or a lock
// that some client has put there since. A later move may overwrite an old copy, but must ask before it overwrites those.

// IsStray reports whether a client has written rec in ringkv while Consul owned its key. A program that has neither
// -from-consul nor capability.EnforcedOwners acknowledges such writes, and so does /kv/ under a pin. The writer's clock
// may be wrong, so the record's time proves nothing. Instead, movers mark the versions of all copies with
// record.AsCopy.
func (v *View) IsStray(rec record.Record) bool {
	entry := v.EntryOf(rec.Key)
	sinceSwitch := entry.Turn == 0 || rec.Known().Moment().After(entry.Since)
	if sinceSwitch && rec.Known().IsCopy() {
		return false
	}
	for pin, turn := range v.Table.FormerPins {
		if turn >= entry.Turn && (Patterns{pin}).Has(rec.Key) {
			return true // the key may have been pinned during the release, which then didn't copy it
		}
	}
	return (sinceSwitch || entry.Marked) && !entry.isKnownCopy(rec)
}

// MayBeStray is like IsStray, but is also true for an unmarked record after a release whose mover ended before it had
// marked the old copies.
func (v *View) MayBeStray(rec record.Record) bool {
	entry := v.EntryOf(rec.Key)
	return v.IsStray(rec) || entry.Release != "" && !entry.isKnownCopy(rec)
}

// isKnownCopy reports whether rec has a mover's mark, or may have lost the mark when the session of its lock ended.
func (e Entry) isKnownCopy(rec record.Record) bool {
	return rec.Known().IsCopy() || rec.Lock != nil && rec.Holder() == "" && e.Locks.has(FilterInRingkv(rec))
}

// IsLostWrite reports whether a client has written p directly in Consul after ringkv adopted its folder.
func (v *View) IsLostWrite(p *consul.KVPair) bool {
	entry := v.EntryOf(p.Key)
	// The end of a session also raises the ModifyIndex, but keeps the LockIndex. A plain write resets the LockIndex, and
	// an acquisition raises it. The filter is full after some dozens of locks, so it must not decide about plain writes.
	onlyUnlocked := p.Session == "" && p.LockIndex > 0 && entry.Locks.has(FilterInConsul(p))
	return entry.IsAdopted() && p.ModifyIndex > entry.ConsulIndex && !onlyUnlocked
}

// HasOtherHolder reports whether a direct client of Consul holds old, which is Consul's old copy of a lock that the
// session holder has in ringkv. A session that has held the copy since before the adoption counts only if the adoption
// copied no keys.
func (v *View) HasOtherHolder(old *consul.KVPair, holder string) bool {
	entry := v.EntryOf(old.Key)
	return old.Session != "" && !strings.EqualFold(old.Session, holder) &&
		(old.ModifyIndex > entry.ConsulIndex || entry.NoCopy) && !IsMoversLock(old)
}

// IsMoversLock reports whether a release has written the holder of p. A release acquires the key twice in the
// transaction that creates it, which no client has a reason to do. That mark outlasts a mover that dies.
func IsMoversLock(p *consul.KVPair) bool { return p.LockIndex == 2 && p.CreateIndex == p.ModifyIndex }

// A LockFilter is a Bloom filter of the locks that were held when a folder switched stores. The old store frees its copy
// of such a lock when the session ends, and that change must not be taken for a client's write.
type LockFilter uint64

func (f LockFilter) has(lock LockFilter) bool { return f&lock == lock }

// FilterInConsul returns the filter of one lock that an adoption leaves in Consul, by its key and LockIndex.
func FilterInConsul(p *consul.KVPair) LockFilter {
	return filterOf(p.Key + " " + strconv.FormatUint(p.LockIndex, 10))
}

// FilterInRingkv returns the filter of one lock that a release leaves in ringkv, by its key and value.
func FilterInRingkv(rec record.Record) LockFilter { return filterOf(rec.Key + " " + string(rec.Value)) }

func filterOf(text string) LockFilter {
	const bits = 48 // JSON's numbers are exact up to 2^53
	hash := xxhash.Sum64String(text)
	return 1<<(hash%bits) | 1<<(hash/bits%bits)
}
