package wire

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/protocol/record"
)

// A Precondition is what a key must hold for a node to promise a ballot of a batch. The node checks it, and not the
// gateway, so that old values needn't be sent, and so that a key that won't be written gets no promise.
// The zero Precondition wants a key without a value.
type Precondition struct {
	// Expected is the version by which clients know the value.
	Expected record.Version
	// Unless is the Digest of the new value, or 0 for a deletion. A key that has this value already needs no write.
	Unless uint64
	// KeepsType and KeepsFlags say that the new value takes these from the old one. They are then part of the Vote, and
	// not of the Digest.
	KeepsType, KeepsFlags bool
}

// Digest returns a hash of what record.Record.SameValue compares, except for what the write keeps. It is never 0.
// If two values share a digest by chance, their key only gets a write of its own.
func (p Precondition) Digest(rec *record.Record) uint64 {
	var fields [32]byte
	binary.LittleEndian.PutUint64(fields[0:], xxhash.Sum64(rec.Value))
	binary.LittleEndian.PutUint64(fields[8:], uint64(rec.Expires))
	if !p.KeepsType {
		binary.LittleEndian.PutUint64(fields[16:], xxhash.Sum64String(rec.Type))
	}
	if !p.KeepsFlags {
		binary.LittleEndian.PutUint64(fields[24:], rec.Flags)
	}
	return xxhash.Sum64(fields[:]) | 1
}

func (c *codec) precondition(p *Precondition) {
	c.flags(&p.KeepsType, &p.KeepsFlags)
	c.version(&p.Expected)
	c.uint64(&p.Unless)
}
