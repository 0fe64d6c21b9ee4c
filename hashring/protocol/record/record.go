// Package record defines the versioned record that nodes store and the wire carries (a key's value
// or its tombstone), and the hybrid logical clock that makes versions. It does no I/O.
//
//	clock := record.NewClock(time.Now, rand.Uint64(), record.DefaultMaxSkew)
//	rec := record.Record{Key: "mykey1", Version: clock.Stamp(record.Version{}), Value: []byte("v")}
//
// The newest version wins, on each replica alike. Start reading at Record, then Version and Clock.
package record

import "encoding/binary"

// A Record is one key's newest value, or its deletion, as one replica holds it. It is never changed
// once made, its Value included: many goroutines may read it.
type Record struct {
	Key     string
	Version Version
	Type    string // the Content-Type that came with the value, empty if none
	Flags   uint64 // a number that clients of Consul's KV store with the value
	Expires int64  // Unix seconds from which on a replica deletes the value; 0 for never
	Created uint64 // the Index of the write that created the key, or 0 if that is this write: see created.go
	Value   []byte
	Lock    *Lock // nil for most records; a tombstone may have one, too
	Deleted bool  // a tombstone: the key was deleted at Version

	// Derived says that the writer had looked at what was there before: a compare-and-set, or a
	// ballot read that has stored the value again. A plain PUT or DELETE is not derived.
	Derived bool
	// Omitted is the length of the value if a node was asked to leave Value out. Such a record is never stored.
	Omitted uint32
	// Origin is the version by which clients know a value that was stored again under a later one.
	// It is zero if that is Version itself.
	Origin Version
	// Ballot is the highest ballot that this replica has promised for the key, zero if none. It
	// belongs to the replica and not to the value: a record of the zero Version may have one.
	Ballot Version
}

// LargeValue is the length from which on a value travels apart from small ones, so that it doesn't
// hold them up. A network of 1 Gbit/s takes 2 ms for it.
const LargeValue = 256 << 10

// Exists reports whether the record holds a value, and no deletion or nothing at all.
func (r Record) Exists() bool { return !r.Deleted && !r.Version.IsZero() }

// Size returns the length of the value, even if that was omitted.
func (r Record) Size() int { return len(r.Value) + int(r.Omitted) }

// Head returns r without its value, and without the attributes that are only read along with the value.
func (r Record) Head() Record {
	r.Value, r.Omitted, r.Type, r.Flags, r.Expires, r.Created = nil, 0, "", 0, 0, 0
	return r
}

// WithValueOf returns r with all that Head leaves out taken from other.
func (r Record) WithValueOf(other *Record) Record {
	r.Value, r.Omitted, r.Type = other.Value, other.Omitted, other.Type
	r.Flags, r.Expires, r.Created = other.Flags, other.Expires, other.Created
	return r
}

// Known returns the version by which clients know the value, however often it is stored again.
func (r Record) Known() Version {
	if r.Origin.IsZero() {
		return r.Version
	}
	return r.Origin
}

// Newer returns the newer of two records of one key, with the higher of their ballots. Replicas
// that have seen the same records, in any order and any number of times, hold the same one. It is
// marked if the two collide.
func Newer(a, b Record) Record {
	if b.Version.After(a.Version) {
		a, b = b, a
	}
	if a.Collides(b.Version) || (a.Version == b.Version && b.Collided()) {
		a = a.MarkCollided()
	}
	a.Ballot = Later(a.Ballot, b.Ballot)
	return a
}

// Plain reports whether b may stand in a JSON string as it is: ASCII without controls, quotes and
// backslashes. It looks at eight bytes at a time
// (https://graphics.stanford.edu/~seander/bithacks.html#HasLessInWord).
func Plain(b []byte) bool {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	var seen uint64
	for ; len(b) >= 8; b = b[8:] {
		x := binary.LittleEndian.Uint64(b)
		// A difference has a high bit set if some byte is below what is taken from it.
		quote, slash := x^'"'*ones, x^'\\'*ones
		seen |= x | (x - ' '*ones) | (quote - ones) | (slash - ones)
	}
	for _, c := range b {
		if c < ' ' || c == '"' || c == '\\' || c >= 0x80 {
			return false
		}
	}
	return seen&highs == 0
}
