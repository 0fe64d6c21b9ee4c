package replica

import (
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file keeps reads from counting a record that a batch couldn't have seen, because only a former replica held it:
//
//	epoch 1, A B C   x at 5 reaches only A
//	epoch 2, B C D   a batch finds 3, has the volatile promises of ballot 7, and its accept reaches only D
//	epoch 3, A B C   the handoff finds x, and the write fence 7
//
// If a read returned x now, the batch's value could still replace it later, although that was built on 3. A ballot on disk
// would have come with the key. In its place, the handoff puts such a stray below the write fence, as if that were its ballot.

// StrayBallot returns the ballot that a handoff has to store with the newest record of key, or zero. That record is a stray
// if no node that was in sync most recently holds it. self is the node whose handoff it is, and has a page, too.
func (pages Pages) StrayBallot(key, self string) record.Version {
	if pages[self].Same { // all hold the same
		return record.Version{}
	}
	var base uint64
	for _, p := range pages {
		if p.InSync != nil {
			base = max(base, p.InSync.Epoch)
		}
	}
	known, newest := pages.Watermark(), record.Version{}
	for _, p := range pages {
		rec, found := find(p, key)
		if !found && p.Same {
			rec, _ = find(pages[self], key)
		}
		newest = record.Later(newest, rec.Version)
		if p.InSync != nil && p.InSync.Epoch == base {
			known = record.Later(known, rec.Version)
		}
	}
	if fence := pages.Fence(); newest.After(known) && fence.After(newest) {
		return fence
	}
	return record.Version{}
}

// OwnPage returns what this node holds of one key in state s, without its value.
func (r *Replica) OwnPage(s *State, key string) (*wire.SlotReport, error) {
	own, err := r.Stored(key, false)
	return &wire.SlotReport{InSync: s.InSync, Fence: s.Fence, Watermark: s.Watermark, Records: []record.Record{own}}, err
}

// RepairBallot returns the ballot with which a repair copies rec. A promise binds only the replica that made it, but a stray
// has to stay below a ballot. One up to the write fence is enough for that, and makes the replica reject nothing more.
func (s *State) RepairBallot(rec *record.Record) record.Version {
	ballot := rec.Ballot
	if ballot.After(s.Fence) {
		ballot = s.Fence
	}
	if !ballot.After(rec.Version) {
		return record.Version{}
	}
	return ballot
}
