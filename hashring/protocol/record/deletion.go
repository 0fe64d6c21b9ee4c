package record

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// These bound Deletion.Spared, which has to fit into a decision and into the state of a slot.
const (
	MaxSparedKeys  = 1024
	MaxSparedBytes = 64 << 10
)

// MaxSeenVersions bounds the versions that the announcement of a deletion may name as known to its client.
const MaxSeenVersions = 1024

// A Deletion is a recursive delete: a transaction whose decision names a prefix in place of keys. Once it has committed, each
// older record of its keys stands for a tombstone at its version. It is never changed once made. node/README.md has the rules.
type Deletion struct {
	// ID is that of the transaction: see DecisionKey.
	ID     Version `json:"id"`
	Prefix string  `json:"prefix"`
	// Version is that of all tombstones. It is zero while the deletion is only announced.
	Version Version `json:"version,omitzero"`
	// Spared has the keys with the prefix that stay as they are, sorted.
	Spared []string `json:"spared,omitempty"`
}

// IsInTree reports whether a recursive delete of prefix concerns a key. None deletes the keys that only gateways may write.
func IsInTree(prefix, key string) bool {
	return strings.HasPrefix(key, prefix) && !Hidden(prefix, key) && !Protected(key)
}

// Covers reports whether key is one of the deletion's keys.
func (d *Deletion) Covers(key string) bool {
	if !IsInTree(d.Prefix, key) {
		return false
	}
	_, isSpared := slices.BinarySearch(d.Spared, key)
	return !isSpared
}

// Overlaps reports whether some key can have both the deletion's prefix and this one.
func (d *Deletion) Overlaps(prefix string) bool {
	return strings.HasPrefix(prefix, d.Prefix) || strings.HasPrefix(d.Prefix, prefix)
}

// Tombstone returns what replaces an older record of one of the deletion's keys. It is that of a plain delete, unless a lock
// delay has to outlast it.
func (d *Deletion) Tombstone(old Record, now time.Time) Record {
	tombstone := Record{Key: old.Key, Version: d.Version, Deleted: true}
	if old.Ballot.After(d.Version) {
		tombstone.Ballot = old.Ballot
	}
	if old.Delayed(now) {
		tombstone.Lock = old.LockAfterWrite(true, now)
		tombstone.Derived = true
	}
	return tombstone
}

// DeletionsNotInAll returns the IDs that some of the nodes' reports have and others lack, sorted.
func DeletionsNotInAll(reports [][]Version) (ids []Version) {
	for _, report := range reports {
		for _, id := range report {
			lacks := func(other []Version) bool { return !slices.Contains(other, id) }
			if !slices.Contains(ids, id) && slices.ContainsFunc(reports, lacks) {
				ids = append(ids, id)
			}
		}
	}
	slices.SortFunc(ids, Version.Compare)
	return ids
}

// noChanges begins the decision of a deletion. For DecodeChanges, that is a transaction without keys.
const noChanges = "[]\n"

// Encode returns the value of the deletion's decision.
func (d *Deletion) Encode() []byte {
	text, _ := json.Marshal(d) // never fails for this type
	return append([]byte(noChanges), text...)
}

// DecodeDeletion is the inverse of Deletion.Encode. It returns nil for the decision of any other transaction.
func DecodeDeletion(decision []byte) (*Deletion, error) {
	text, isDeletion := bytes.CutPrefix(decision, []byte(noChanges))
	if !isDeletion {
		return nil, nil
	}
	d := new(Deletion)
	if err := json.Unmarshal(text, d); err != nil {
		return nil, fmt.Errorf("decode the decision of a recursive delete: %w", err)
	}
	return d, nil
}
