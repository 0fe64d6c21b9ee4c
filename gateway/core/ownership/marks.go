package ownership

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"slices"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/protocol/record"
)

// A Mark is the hash of the version of a record that a client has written, and that a release has left in ringkv as an old
// copy. Marks are stored, so the hash never changes.
type Mark uint64

// MarkOf returns the mark of a version.
func MarkOf(v record.Version) Mark {
	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:8], v.HLC)
	binary.BigEndian.PutUint64(raw[8:], v.Writer)
	return Mark(xxhash.Sum64(raw[:]))
}

// A MarkList has the marks of one release.
type MarkList struct {
	Sorted []Mark
	// IsComplete means the same as Entry.Marked: a record that is neither marked nor a mover's copy is a stray.
	IsComplete bool
}

func (l MarkList) has(v record.Version) bool {
	_, found := slices.BinarySearch(l.Sorted, MarkOf(v))
	return found
}

// Marks are the stored lists, by the ListName of their release. A release without one has an empty list.
type Marks map[string]MarkList

// ListName returns the name of a release's MarkList. It doesn't reveal the ID, which only readers of the table may know.
func ListName(releaseID string) string {
	sum := sha256.Sum256([]byte("marks " + releaseID))
	return hex.EncodeToString(sum[:8])
}

// of returns the list of the release that has given a folder to Consul.
func (m Marks) of(entry Entry) MarkList {
	if entry.Release == "" || len(m) == 0 {
		return MarkList{}
	}
	return m[ListName(entry.Release)]
}

// WasInBothStores reports whether a move has left the same value in Consul as a version has in ringkv. An adoption doesn't
// rewrite an old copy that is still equal, so the lists of earlier releases count, too.
func (m Marks) WasInBothStores(v record.Version) bool {
	for _, list := range m {
		if list.has(v) {
			return true
		}
	}
	return v.IsCopy()
}
