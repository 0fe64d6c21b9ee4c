package record

import (
	"bytes"

	"github.com/cespare/xxhash/v2"
)

// This file defines when two records have the same value. A new attribute of a value belongs in SameValue.

// SameValue reports whether two records have the same bytes, type, flags and expiry, which is all that ringkv's API
// stores with a value. It ignores keys, versions and locks. It also ignores whether the records exist, since one that
// is yet to be written has no version: to tell an empty value from none, check Exists or Deleted.
func (r Record) SameValue(other Record) bool {
	return r.Type == other.Type && r.Expires == other.Expires && r.SameConsulValue(other)
}

// SameConsulValue is SameValue for what Consul's KV stores: the bytes and the flags.
func (r Record) SameConsulValue(other Record) bool {
	return r.Flags == other.Flags && bytes.Equal(r.Value, other.Value)
}

// MaxUnhashedValue is the length up to which sending a value costs about as much as avoiding that.
const MaxUnhashedValue = 4 << 10

// ValueHash returns a hash that fits the spare byte of a node's index. It can prove that two values differ, but never that
// they are equal. It is 0, which stands for "unknown", for values up to MaxUnhashedValue.
func ValueHash(value []byte) uint8 {
	if len(value) <= MaxUnhashedValue {
		return 0
	}
	return uint8(1 + xxhash.Sum64(value)%255)
}
