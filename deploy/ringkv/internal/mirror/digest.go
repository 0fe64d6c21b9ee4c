package mirror

import (
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// This file has the hashes by which a mirror compares keys without keeping their values.

// An entry is what a mirror needs to know of a key in the target. It is zero if the key has no value.
type entry struct {
	version    record.Version
	hash       uint64
	expires    int64 // in Unix seconds; 0 for never
	valueBytes int32
	isLocked   bool
}

func (e entry) exists() bool { return e.hash != 0 }

func (e entry) hasTTL() bool { return e.expires != 0 }

// isPermanent reports whether the key has a value that doesn't expire.
func (e entry) isPermanent() bool { return e.exists() && !e.hasTTL() }

func entryOf(rec record.Record) entry { return withoutKey(checkpoint.EntryOf(rec)) }

func withoutKey(e checkpoint.Entry) entry {
	return entry{version: e.Version, hash: e.Hash, expires: e.Expires, valueBytes: e.Bytes, isLocked: e.Locked}
}

// A change is the new state of a key. It takes less memory than a record.Record.
type change struct {
	key, contentType string
	value            []byte
	flags            uint64
	expires          int64
	hash             uint64 // 0 for a deletion
	// leftOutHash is the hash of a record that ends with its session, or else 0. For the copy, such a record is a deletion.
	leftOutHash uint64
	before      entry // what the target has
	isRepair    bool  // only a repair has brought the change, and no catch-up
}

// changeBytes is about what a change takes in memory besides its texts.
const changeBytes = 200

func (c *change) memory() int { return changeBytes + len(c.key) + len(c.contentType) + len(c.value) }

func changeOf(rec record.Record) *change {
	if rec.Deleted {
		return &change{key: rec.Key}
	}
	if rec.EndsWithSession() { // the target lacks the session, so the key would stay for ever
		return &change{key: rec.Key, leftOutHash: checkpoint.HashOf(rec)}
	}
	return &change{key: rec.Key, contentType: rec.Type, value: rec.Value, flags: rec.Flags, expires: rec.Expires,
		hash: checkpoint.HashOf(rec)}
}

func (c *change) isDeletion() bool { return c.hash == 0 }

func (c *change) endsWithSession() bool { return c.leftOutHash != 0 }

// entry returns what the target has once the change is stored, without its version.
func (c *change) entry() entry { return entry{hash: c.hash, expires: c.expires} }

// account notes the change of one key in a checkpoint. Keys with a TTL don't count, since the target deletes them by itself.
func account(c *checkpoint.Checkpoint, before, after entry) {
	if before.isPermanent() {
		c.Keys--
		c.Digest -= before.hash
	}
	if after.isPermanent() {
		c.Keys++
		c.Digest += after.hash
	}
}

// after returns the checkpoint with the count and the digest that the copy has after some changes.
func after(c checkpoint.Checkpoint, changes []*change) checkpoint.Checkpoint {
	for _, next := range changes {
		account(&c, next.before, next.entry())
	}
	return c
}
