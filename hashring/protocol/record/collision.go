package record

import "math/bits"

// This file keeps two values of a key from sharing an Index. That is made of the HLC alone, and two
// plain writes may pick the same one: they collide. Say x has 5a and y has 5b, the later version.
//
//  1. A replica that holds 5a rejects a write of 5b. So only one of them is accepted by a majority.
//  2. Anti-entropy and handoff do replace 5a by 5b, but mark the copy.
//  3. A ballot that finds 5b beside 5a or a mark can't rule out that a client has read x. Unless a
//     majority holds 5b unmarked, it gives y the next index.
//  4. A replica that holds 5b rejects a write of 5a. So x's gateway writes x again above both, or takes
//     a ballot. Once both writes are acknowledged, no ballot finds 5b beside 5a.
//
// A ballot needs none of this for its own value, since it has seen what it replaces.

// Collides reports whether r is the value of a plain write that comes after v, and has the same Index.
func (r Record) Collides(v Version) bool {
	return r.Version.HLC == v.HLC && r.Version.Writer > v.Writer && !r.Derived && !r.Deleted
}

// MarkCollided returns r with the mark that another value may have been read under its Index. The mark
// is an Origin that changes nothing, so every format and release keeps it.
func (r Record) MarkCollided() Record {
	r.Origin = r.Version
	return r
}

// Collided reports whether r has the mark of MarkCollided.
func (r Record) Collided() bool { return !r.Derived && r.Exists() && r.Origin == r.Version }

// Reindexed returns the version by which clients know the value of a write that has collided at v. The
// ballot that stores it again must have a later HLC.
func (v Version) Reindexed() Version { return Version{v.HLC + 1, bits.ReverseBytes64(v.Writer)} }
