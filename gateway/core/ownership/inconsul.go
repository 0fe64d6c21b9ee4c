package ownership

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/record"
)

// This file has the formats of the two keys that ringkv keeps in Consul about ownership: the table copy, and the mover
// key, in which movers record their progress. From them, a cluster learns who owned each folder before it lost its nodes,
// and notices that Consul was restored to a snapshot.

// A TableCopy is the copy of the ownership table that nodes keep in Consul, as the value of ringkv/SERVICE/folders.
type TableCopy struct {
	Version record.Version `json:"version"` // the version of the ownership table; zero if the cluster has none
	Table   *Table         `json:"table"`
	// Lost keeps the folders of the previous ownership table while Table has no folders, as after the loss of all
	// nodes.
	Lost Entries `json:"lost,omitempty"`
	// LostIndex is the ModifyIndex of the last table copy whose Table still had the folders that are in Lost.
	LostIndex uint64 `json:"lost_index,omitempty"`

	Index uint64 `json:"-"` // the ModifyIndex of the table copy's key; 0 if Consul lacks the key
}

// DecodeTableCopy returns the table copy in pair. If pair is nil or invalid, the table copy has an empty table.
func DecodeTableCopy(pair *consul.KVPair) (c TableCopy) {
	if pair == nil {
		pair = new(consul.KVPair)
	}
	if json.Unmarshal(pair.Value, &c) != nil || c.Table == nil || c.Table.Check() != nil || c.Lost.Check() != nil {
		c = TableCopy{Table: EmptyTable()}
	}
	c.Index, c.Table.Version = pair.ModifyIndex, c.Version
	return c
}

// LastEntries returns the folders' owners from the last copied ownership table that had any folders, and the Consul
// index at which that table was copied. The owner of a folder that was moving is Unknown.
func (c TableCopy) LastEntries() (Entries, uint64) {
	switch t := c.Table; {
	case len(t.Folders) == 0:
		return c.Lost, c.LostIndex
	case t.Move != nil:
		return t.EntriesDuring(*t.Move), c.Index
	}
	return c.Table.Folders, c.Index
}

// EntriesDuring returns the folders' owners to record in Consul during the move m, for use if the ownership table is
// lost. The moving folder's owner is Unknown in the result, since the mover may die before or after it switches the
// owner.
func (t *Table) EntriesDuring(m Move) Entries {
	during := *t
	during.Reassign([]string{m.Folder}, func(folder string, present Entry) Entry {
		if strings.HasPrefix(folder, m.Folder) && present.In != m.To {
			return Entry{In: Unknown, Was: Unknown, Turn: t.Folders.LastTurn() + 1}
		}
		return present
	})
	return during.Folders
}

// MarkLost changes the owner of ringkv's folders to Unknown, after the loss of all nodes. index is the Consul index at
// which the entries were last known to be current.
func (e Entries) MarkLost(now time.Time, index uint64) {
	for folder, entry := range e {
		if entry.In == Ringkv {
			entry.In, entry.Was = Unknown, Ringkv
		}
		if entry.In == Unknown {
			entry.Since, entry.ConsulIndex = now.UTC(), max(entry.ConsulIndex, index)
		}
		e[folder] = entry
	}
}

// A MoverNote is a mover's record of its progress. It is the value of the key ringkv/SERVICE/mover in Consul, called
// the mover key, whose index also fences off earlier movers. It is not part of the ownership table, because it changes
// with each batch of keys, and all gateways read the table.
type MoverNote struct {
	ID string `json:"id"` // the ID of the move whose mover wrote this MoverNote
	// InFlight are the keys whose writes to ringkv may still be on their way.
	InFlight []string `json:"doubt,omitempty"`
	// Folders is a copy of the folders' owners, from which a lost ownership table is rebuilt. The notes of
	// release 0.4 don't have it.
	Folders Entries `json:"folders,omitempty"`
	// Copied says that a release has written its last key to Consul.
	Copied bool `json:"copied,omitempty"`
	// Writes counts the mover's writes of this note, because Consul keeps a key's index if a write changes nothing.
	Writes int `json:"writes,omitempty"`

	Index uint64 `json:"-"` // the ModifyIndex of the mover key in Consul; 0 if Consul lacks that key
}

// DecodeMoverNote decodes pair, the mover key as read from Consul. If its value is invalid, or lists no owners of
// folders, the result's Folders is nil.
func DecodeMoverNote(pair *consul.KVPair) MoverNote {
	note := MoverNote{Index: pair.ModifyIndex}
	if json.Unmarshal(pair.Value, &note) != nil || note.Folders.Check() != nil {
		note.Folders = nil
	}
	return note
}

// precedesRelease reports whether the mover's note in Consul was written before a folder's release had copied all keys,
// although the folder's entry in the ownership table (the argument present) says that the release has ended. That means
// that Consul was restored to a snapshot, and has only old copies of the folder's keys.
func (n MoverNote) precedesRelease(folder string, present Entry) bool {
	_, noted, _ := n.Folders.Of(folder)
	switch {
	case present.In != Consul:
		return false
	case noted.In == Ringkv:
		return noted.Turn < present.Turn
	case present.Release == "":
		// The ownership table doesn't name the move that released the folder, so the mover note proves no restore.
		// Either the release had -no-copy, or release 0.4 wrote the table.
		return false
	case n.ID == present.Release:
		return !n.Copied
	}
	return n.Folders == nil || (noted.In == Unknown && noted.Turn <= present.Turn)
}

// MarkUnknown makes each released folder Unknown if note shows that Consul was restored to a snapshot from before the
// release. It reports whether there was such a folder.
func (t *Table) MarkUnknown(note MoverNote, now time.Time) bool {
	next := Entry{In: Unknown, Was: Unknown, Turn: t.Folders.LastTurn() + 1, Since: now.UTC()}
	return note.Index > 0 && t.Reassign(slices.Collect(maps.Keys(note.Folders)), func(folder string, present Entry) Entry {
		if !note.precedesRelease(folder, present) {
			return present
		}
		_, noted, _ := note.Folders.Of(folder)
		next.NoCopy = noted.NoCopy
		return next
	})
}

// ShowsConsulRestore reports whether the mover note n shows that Consul was restored to a snapshot from before one of
// the releases in the ownership table t. t must have been read before n, or else a release that ended between the two
// reads would look like a restore.
func (n MoverNote) ShowsConsulRestore(t *Table) bool { return new(*t).MarkUnknown(n, time.Time{}) }
