package replica

import (
	"hash/maphash"
	"math"
	"slices"
	"sync"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file tracks which versions of a key this replica has recently held, so that a coordinator
// can learn what became of a rejected write. It is a bounded cache in memory, and unrelated to the
// history on disk (coverage.go). Any of it may be forgotten at any time: the replica then answers
// "unknown", and the coordinator needs one more round trip.

// maxAccepted bounds accepted.keys. Beyond it all of them are forgotten.
const maxAccepted = 1 << 16

// nameWeight says for how many ordinary keys one key counts in a cache, whose memory would otherwise grow with the
// length of names.
func nameWeight(key string) int { return 1 + len(key)/128 }

// accepted remembers in which epoch a record counted as accepted when a ballot above it was
// promised. The zero accepted is empty; it is safe for concurrent use.
type accepted struct {
	mu   sync.Mutex // guards keys
	keys map[string]acceptance
}

type acceptance struct {
	version record.Version
	epoch   uint64
}

// ofTransaction stands in place of an epoch if the version is the ballot of a transaction's intent. The
// record then counts in no epoch.
const ofTransaction = math.MaxUint64

// swap sets what is known of key, and returns what was. The zero acceptance stands for nothing.
func (a *accepted) swap(key string, next acceptance) acceptance {
	a.mu.Lock()
	defer a.mu.Unlock()
	was := a.keys[key]
	if next == (acceptance{}) {
		delete(a.keys, key)
		return was
	}
	if a.keys == nil || len(a.keys)*nameWeight(key) >= maxAccepted {
		a.keys = map[string]acceptance{}
	}
	a.keys[key] = next
	return was
}

type keyAcceptance struct {
	key string
	acceptance
}

// noteAccepted takes effect at once, so that reads wait for a write that is on its way to the disk.
func (b *batch) noteAccepted(key string, v record.Version, epoch uint64) {
	next := acceptance{v, epoch}
	if was := b.r.accepted.swap(key, next); was != next {
		b.replaced = append(b.replaced, keyAcceptance{key, was})
	}
}

// forgetAccepted forgets about key, whose record is replaced or below an intent.
func (b *batch) forgetAccepted(key string) { b.noteAccepted(key, record.Version{}, 0) }

// restoreAccepted is for a batch that wasn't stored. Without it, a write that a full disk has refused
// could keep its key from being read.
func (b *batch) restoreAccepted() {
	for _, was := range slices.Backward(b.replaced) {
		b.r.accepted.swap(was.key, was.acceptance)
	}
}

// counts reports whether a record at version v counts as accepted in the epoch. Below a promised
// ballot it may be a copy of another replica's, which the ballot's writer never saw: that proves
// nothing. It counts only if it did before the promise, whose answer then had it.
func (a *accepted) counts(key string, v, ballot record.Version, epoch uint64) bool {
	if !ballot.After(v) {
		return true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	was, ok := a.keys[key]
	return ok && was == acceptance{v, epoch}
}

// inTransaction reports whether a promised ballot is known to be the intent of a transaction.
func (a *accepted) inTransaction(key string, ballot record.Version) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.keys[key] == acceptance{ballot, ofTransaction}
}

// Bounds of recent.
const (
	recentVersions = 16      // versions remembered per key
	recentKeys     = 1 << 14 // most recently stored keys: about 10 MB in all
)

// recent remembers which versions the keys stored last have had, so that a refusal can say whether
// the write was ever held. Only the committer may use it.
type recent struct {
	young, old map[uint64]*versions // by hashKey; old is dropped when young is full
}

var keySeed = maphash.MakeSeed()

// hashKey stands for a key in recent, which then neither keeps nor compares keys. The versions of
// another key with the same hash are ignored, since they don't end with the version that is held.
func hashKey(key string) uint64 { return maphash.String(keySeed, key) }

// versions are all those of one key above since that were held here, the newest last. They are of
// use only if the newest is held now. Else the key may have been anything in between.
type versions struct {
	since record.Version
	held  []tenure
}

// A tenure is a version that was held.
type tenure struct {
	version  record.Version
	accepted bool   // accepted from a writer, rather than copied from another replica
	epoch    uint64 // epoch in which the version was accepted
}

// of returns the versions of key if they end with the given one, else nil.
func (p *recent) of(key uint64, newest record.Version) *versions {
	k := p.young[key]
	if k == nil {
		k = p.old[key]
	}
	if k == nil || k.held[len(k.held)-1].version != newest {
		return nil
	}
	return k
}

// note remembers that next takes the place of own. seen is what own stands for, watermark included:
// nothing is known of versions up to there.
func (p *recent) note(name string, own, seen record.Version, next tenure) {
	key := hashKey(name)
	k := p.of(key, own)
	if k == nil {
		k = &versions{since: seen}
	}
	if len(k.held) == recentVersions {
		k.since = k.held[0].version
		k.held = append(k.held[:0], k.held[1:]...)
	}
	k.held = append(k.held, next)
	if p.young[key] == nil && len(p.young) >= recentKeys/2 {
		p.young, p.old = nil, p.young
	}
	if p.young == nil {
		p.young = make(map[uint64]*versions)
	}
	p.young[key] = k
}

// forget forgets about key: what is held of it isn't what was noted.
func (p *recent) forget(key string) {
	delete(p.young, hashKey(key))
	delete(p.old, hashKey(key))
}

// had says whether this replica, which holds own, ever held version v of the key.
//
// "Never" must stay true, and means that no decision made here can rest on v. Say v is 5, and
// ballot 7 was promised. Whoever prepared 7 may have seen 5 elsewhere, so the answer is "unknown".
// What lies below the fence may have been collected.
func (p *recent) had(v record.Version, own record.Record, fence record.Version,
	epoch uint64) wire.Held {
	k := p.of(hashKey(own.Key), own.Version)
	if k == nil {
		return wire.HeldUnknown
	}
	for _, t := range k.held {
		if t.version == v {
			if t.accepted && t.epoch == epoch {
				return wire.HeldAccepted
			}
			return wire.HeldUnknown
		}
	}
	if v.After(k.since) && own.Version.After(v) && !own.Ballot.After(v) && v.After(fence) {
		return wire.HeldNever
	}
	return wire.HeldUnknown
}
