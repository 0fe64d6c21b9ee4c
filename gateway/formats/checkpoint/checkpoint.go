// Package checkpoint has the requests and responses of /mirrors, which gateways and ringkv share. A mirror keeps a folder
// equal to a folder of another cluster, and its checkpoint is all of its state:
//
//	POST /mirrors/app/   is like POST /apply/app/, and one of its keys is Key("app/"), with the new Checkpoint
//	GET  /mirrors        returns the List of checkpoints
//
// gateway/handlers/mirrors serves the routes.
package checkpoint

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"ringkv/hashring/protocol/record"
)

// Prefix is the folder of all checkpoints. It lies below a prefix that nodes and gateways protect from clients' writes.
const Prefix = record.WritersPrefix + "mirrors/"

// Key returns the key of a folder's checkpoint. It has a hash of the folder's name, which may be as long as a key.
func Key(folder string) string {
	sum := sha256.Sum256([]byte(folder))
	return Prefix + hex.EncodeToString(sum[:16])
}

// DeletedUntilHeader raises Checkpoint.Verified for one step, whose mirror has found the tombstones up to that version
// harmless. An expired key leaves such a tombstone, and so does a transaction that was aborted before it created its keys.
const DeletedUntilHeader = "Ringkv-Deleted-Until"

// Format is the number of the format that this release writes. It also stands for the hash function behind Digest.
const Format = 1

// A Checkpoint describes a mirrored folder. It changes in the same transaction as the folder's keys.
type Checkpoint struct {
	Format int `json:"format"`
	// Folder is the folder's name in the target. It is empty in a mirror of all keys.
	Folder string `json:"folder"`
	// Cluster is the ID of the source, and From is the folder's name there.
	Cluster string `json:"source_cluster"`
	From    string `json:"source_folder"`
	// Exclude has the prefixes that aren't copied. They are relative to the folder.
	Exclude []string `json:"exclude,omitempty"`
	// ExcludeFiltered says that Exclude leaves out prefixes which the client may not read. It is never stored.
	ExcludeFiltered bool `json:"exclude_filtered,omitzero"`

	// Time is when the source began to read the last batch that has arrived completely. It is zero during the first copy.
	// In a Chain, it is no later than the Time of any earlier mirror.
	Time time.Time `json:"time,omitzero"`
	// Chain is zero unless the source is itself a copy.
	Chain Chain `json:"chain,omitzero"`
	// Partial says that a part of the next batch has arrived. The folder was last complete at the version Undo.
	Partial bool           `json:"partial"`
	Undo    record.Version `json:"undo,omitzero"`
	// Promoted says that ringkv promote has ended the mirror.
	Promoted bool `json:"promoted"`

	// Cursor is the position in the source's stream. Checkpoints from before release 0.12 have none in the middle of a batch.
	Cursor string `json:"cursor,omitempty"`
	// Keys counts the copied keys that have no expiry time, and Digest is the sum of their hashes.
	Keys   int    `json:"keys"`
	Digest uint64 `json:"digest,string"`
	// Verified is the time up to which nobody else has changed the copy, by the target's clock. A step doesn't create a
	// key without an expiry time that somebody else has deleted after that.
	Verified record.Version `json:"verified,omitzero"`
	// RecentKeys is the highest count in the minute before this step. With it, a mirror that has stopped at a mass deletion
	// stops again after a restart.
	RecentKeys int `json:"recent_keys,omitzero"`
	// YoungKeys is set in the middle of a deletion. It counts the keys that were too new for -max-delete to count them.
	YoungKeys int `json:"young_keys,omitzero"`
	// DeletionRefused says that the mirror has stopped at a mass deletion, and has copied nothing since.
	DeletionRefused bool `json:"deletion_refused,omitzero"`
	// RefusedMaxDelete is the -max-delete with which the mirror has stopped.
	RefusedMaxDelete int `json:"refused_max_delete,omitzero"`
	// NoSessionKeys says that the copy lacks all keys that end with their session. Checkpoints of release 0.9 don't
	// have it.
	NoSessionKeys bool `json:"no_session_keys,omitzero"`

	// Equal is when a comparison of both folders has last found them equal. It is zero if none has.
	Equal time.Time `json:"equal,omitzero"`
	// ComparedUpTo is the source's key up to which the present comparison has found them equal.
	ComparedUpTo []byte `json:"compared_up_to,omitempty"`
	// Bookmark is a position in the change feeds of the source's nodes, before which the copy has every write, however late.
	Bookmark string `json:"bookmark,omitempty"`
	// Repaired counts the keys that have differed in comparisons, and that the mirror has then changed.
	Repaired int `json:"repaired,omitzero"`

	// Version is the version of the checkpoint's key. The stored value has the previous version, so that each step
	// changes the value.
	Version record.Version `json:"version,omitzero"`
}

// Covers reports whether a key or a folder belongs to the mirror's copy.
func (c Checkpoint) Covers(name string) bool {
	rest, isInFolder := strings.CutPrefix(name, c.Folder)
	return isInFolder && !slices.ContainsFunc(c.Exclude, func(prefix string) bool { return strings.HasPrefix(rest, prefix) })
}

// LastRead returns Time without regard to the earlier mirrors of a Chain.
func (c Checkpoint) LastRead() time.Time {
	if c.Chain.Read.IsZero() {
		return c.Time
	}
	return c.Chain.Read
}

// A List is the response to GET /mirrors.
type List struct {
	// Cluster is the ID of the cluster that answers. It is empty while the gateway doesn't know it.
	Cluster string `json:"cluster"`
	// MaxBytes bounds the new keys and values of one POST.
	MaxBytes int `json:"max_bytes"`
	// Mirrors has the checkpoints of the folders that the client may read, sorted by folder.
	Mirrors []Checkpoint `json:"mirrors"`
	// Filtered says that the client may not read the folder of some mirror that isn't promoted.
	Filtered bool `json:"filtered,omitzero"`
}
