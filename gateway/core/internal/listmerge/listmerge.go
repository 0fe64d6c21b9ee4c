// Package listmerge evaluates the nodes' answers to a list: which slots they cover, which keys a quorum has
// settled, and how far a cached folder has followed their change feeds. Package coordinator sends the requests.
//
// Start reading at Survey.HasQuorum and Survey.UncoveredSlots, then Round.Keys, then Trail.
package listmerge

import (
	"math"
	"slices"
	"strings"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A Round is one round of a list: what each node has reported for one range of keys. It works
// out which keys a quorum has settled, and which have to be read one by one.
type Round struct {
	Survey

	Prefix, Separator string                 // set if nodes may skip subfolders
	Cached            func(key string) Entry // see coordinator.FollowOptions; may be nil
	Changes           bool                   // the answers come from change feeds
	Moving            bool                   // nodes may still have the keys of slots that they hand off
	SumBefore         record.Version         // see wire.ListOptions, and SumsAgree
	UpTo              string                 // see wire.ListOptions

	Skipped []string // keys behind which nodes may have left out the rest of a subfolder

	standIns map[int][]string // the nodes that stand in for the quorum of each slot: see ChooseStandIns
}

// NewRound returns a Round without answers. quorum says how many of some replicas must hold the same, and
// only which slots are looked at.
func (ls *Layouts) NewRound(view *placement.View, quorum func(replicas int) int, only func(slot int) bool) *Round {
	nodes := len(view.Document().Nodes)
	return &Round{View: view, Parts: make(map[string]*Answer, nodes), answers: make([]*Answer, 0, nodes),
		Later: map[int]*placement.ReplicaSet{}, quorum: quorum, only: only, layouts: ls}
}

// Limit returns how many keys to ask of a node with so many slots, if the round is to have about wanted
// keys. The node has its share of them, more or less. The limit is high enough in nearly all cases.
func (s *Round) Limit(wanted, slots int) int {
	part := float64(slots) / hashring.Slots
	if s.Separator != "" { // every node may hold keys of every subfolder
		part = 1
	} else if s.Moving { // enough for a cluster that grows by half
		part = min(1, 1.5*part)
	}
	mean := part * float64(wanted)
	return min(16+int(mean+4*math.Sqrt(mean*(1-part))), wire.MaxList)
}

// MissingValues returns how many of the merged keys lack their value, if another node might have sent it:
// one of those that were asked hasn't answered, or slots are moving. Otherwise it returns 0, since only
// empty and large values are missing then.
func (s *Round) MissingValues(keys []Entry, asked int) (missing int) {
	if s.plain && len(s.Parts) == asked {
		return 0
	}
	for _, e := range keys {
		if !e.Deleted() && e.Record == nil {
			missing++
		}
	}
	return missing
}

// End returns the last key up to which all answers are complete. It is empty if they have all keys.
func (s *Round) End() (end string) {
	end = s.UpTo
	for _, p := range s.answers {
		if p.More {
			if last := p.Records[len(p.Records)-1].Key; end == "" || last < end {
				end = last
			}
		}
	}
	return end
}

// Keys merges the answers up to End. It returns the keys in order, deleted ones included. unsure has
// the places of keys that have to be read, since no version is settled. Both count only if SumsAgree.
func (s *Round) Keys() (keys []Entry, unsure []int) {
	end, summed := s.End(), s.hasSums()
	rest, longest := remaindersOf(s.answers)
	keys, s.Skipped = make([]Entry, 0, longest), nil
	for parts := make([]part, 0, 8); ; parts = parts[:0] {
		key := rest.first()
		if key == "" || (end != "" && key > end) {
			return keys, unsure
		}
		for rest.first() == key {
			parts = append(parts, rest.take())
		}
		newest, settled := s.newest(parts, key)
		settled = settled || (summed && wire.Summable(newest, s.SumBefore)) // other nodes have it in their sums
		e := EntryOf(key, newest)
		if ballot := s.openBallot(parts, key, newest); !ballot.IsZero() {
			e, unsure = Entry{Key: key, Stored: ballot}, append(unsure, len(keys))
		} else if !newest.Pending().IsZero() {
			e, unsure = Entry{Key: key}, append(unsure, len(keys))
		} else if !settled {
			if e, settled = s.unchanged(parts, key); !settled {
				e, unsure = Entry{Key: key}, append(unsure, len(keys))
			}
		} else if newest.Size() > 0 {
			e.Record = newest
		}
		if keys = append(keys, e); s.Separator != "" {
			s.skipSubfolder(&rest, parts, key)
		}
	}
}

// openBallot returns the highest ballot that a node names above the records of a cached key, zero
// if there is none. It may be an intent that has yet to reach a quorum. This node won't name the key
// again when it does, so the read of the key has to wait for the ballot's end, or bring it about.
func (s *Round) openBallot(parts []part, key string, newest *record.Record) (ballot record.Version) {
	if s.Cached == nil {
		return ballot
	}
	for _, p := range parts {
		if p.held.Ballot != unusable && p.held.Ballot != wire.NotStored {
			ballot = record.Later(ballot, p.held.Ballot)
		}
	}
	if !ballot.After(newest.Version) || !ballot.After(s.Cached(key).Stored) {
		return record.Version{}
	}
	return ballot
}

// skipSubfolder drops the rest of key's subfolder from all answers if a node has a value for key.
// That node may have left out the rest, so the answers aren't complete there.
func (s *Round) skipSubfolder(rest *remainders, parts []part, key string) {
	folder, nested := wire.Subfolder(key, s.Prefix, s.Separator)
	exists := false
	for _, p := range parts {
		exists = exists || p.held.Exists()
	}
	if !nested || !exists {
		return
	}
	s.Skipped = append(s.Skipped, key)
	for strings.HasPrefix(rest.first(), folder) {
		rest.take()
	}
}

// FirstOfSubfolders keeps only the first key of each subfolder. If a key in Skipped has turned out to be
// deleted or hidden, nobody knows yet whether its subfolder has others. The round then ends at that key,
// which is returned as end.
func (s *Round) FirstOfSubfolders(keys []Entry, separator string) (_ []Entry, end string) {
	name := func(key string) string {
		name, _ := wire.Subfolder(key, s.Prefix, separator)
		return name
	}
	keys = slices.CompactFunc(keys, func(a, b Entry) bool { return name(a.Key) == name(b.Key) })
	upTo := 0 // keys[:upTo] don't come after the skipped key
	for _, key := range s.Skipped {
		for upTo < len(keys) && keys[upTo].Key <= key {
			upTo++
		}
		if upTo == 0 || name(keys[upTo-1].Key) != name(key) {
			return keys[:upTo], key
		}
	}
	return keys, ""
}

// noRecord is older than all others.
var noRecord record.Record

// newest returns the newest record of key among the replicas that are in sync, or among all if its
// slot is moving. That is settled if a quorum holds the same. A record below a promised ballot proves
// nothing, and isn't counted.
func (s *Round) newest(parts []part, key string) (newest *record.Record, settled bool) {
	if nodes := s.standInsOf(key); nodes != nil {
		return newestAtStandIns(parts, nodes)
	}
	var slot int
	set, all := s.View.ReplicaSet(0), s.plain // all slots have the same number of replicas
	if !all {
		slot = hashring.SlotOf(key)
		set = s.Acting(slot)
		all = set == nil
	}
	newest, same := &noRecord, 0
	for i := range parts {
		rec := parts[i].held
		if (!all && !s.InSync(parts[i].node, slot, set)) || newest.Version.After(rec.Version) {
			continue
		}
		if rec.Version.After(newest.Version) {
			newest, same = rec, 0
		} else if rec.Size() > 0 { // usually only one replica sends the value
			newest = rec
		}
		if !rec.Ballot.After(rec.Version) {
			same++
		}
	}
	if set != nil {
		return newest, same >= s.quorum(len(set.Nodes))
	}
	return newest, s.Spans(slot, func(identity string) bool {
		return slices.ContainsFunc(parts, func(p part) bool {
			return p.node == identity && p.held.Version == newest.Version &&
				!p.held.Ballot.After(p.held.Version)
		})
	})
}

// unchanged returns what the caller has cached of key, if the answers show that this is still
// current. That spares reads of keys that a node has merely copied, or has stored late.
//
// No node may have anything newer. A change feed names deletions, but a list can't show one whose
// tombstone was collected. So in a list, one of the nodes that were in sync last must still have
// the cached record.
func (s *Round) unchanged(parts []part, key string) (cached Entry, ok bool) {
	if s.Cached == nil {
		return cached, false
	}
	if cached = s.Cached(key); cached.Deleted() {
		return cached, false
	}
	for _, p := range parts {
		if p.held.Version.IsZero() || p.held.Version.After(cached.Stored) {
			return cached, false
		}
	}
	if s.Changes {
		return cached, true
	}
	slot := hashring.SlotOf(key)
	set := s.View.ReplicaSet(slot)
	base, known := s.Base(slot, set)
	for _, p := range parts {
		h, holds := s.Hold(p.node, slot, set)
		if known && holds && h.Whole && h.Since == base && p.held.Version == cached.Stored {
			return cached, true
		}
	}
	return cached, false
}
