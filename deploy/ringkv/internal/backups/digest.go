package backups

import (
	"encoding/binary"
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/protocol/record"
)

// This file finds the writes that have taken effect long after their timestamp, as one with an unknown outcome may. No
// log since the last backup has them, and the last backup can't be compared without its private key. So each change file
// has a digest of the keys at its end:
//
//	digest of this backup ── undo the changes since the last ──► should be the digest in the last change file
//
// The history of the keys in the buckets that differ is saved once more.

const digestBuckets = 256

// A digest has the XOR of the hashes of the keys' names and versions, by bucket. It depends on no value, since it
// isn't encrypted.
type digest [digestBuckets]uint32

func bucketOf(key string) int { return int(xxhash.Sum64String(key) % digestBuckets) }

// toggle adds a value of a key, or removes it again. The hash is almost always the same for the Reindexed form of the
// version, which an export has and a log hasn't.
func (d *digest) toggle(key string, version record.Version) {
	var text [24]byte
	binary.BigEndian.PutUint64(text[0:], xxhash.Sum64String(key))
	binary.BigEndian.PutUint64(text[8:], uint64(version.Time().UnixMilli()))
	binary.BigEndian.PutUint64(text[16:], version.Writer^bits.ReverseBytes64(version.Writer))
	d[bucketOf(key)] ^= uint32(xxhash.Sum64(text[:]))
}

func (d *digest) encode() []byte {
	text, _ := binary.Append(nil, binary.BigEndian, d[:]) // never fails for this type
	return text
}

// differing returns the buckets in which an encoded digest differs.
func (d *digest) differing(encoded []byte) map[int]bool {
	buckets := map[int]bool{}
	for i := range min(len(encoded)/4, digestBuckets) {
		if binary.BigEndian.Uint32(encoded[4*i:]) != d[i] {
			buckets[i] = true
		}
	}
	return buckets
}

// A rewinder turns the digest of the keys at one time into that of an earlier time.
type rewinder struct {
	digest
	from, to record.Version // the earlier and the later time

	key          string
	atFrom, atTo record.Version // of the key's values at those times; zero for none
}

// add takes the lines of a log in their order. Call endKey after the last.
func (r *rewinder) add(c loggedChange) {
	if c.Key != r.key {
		r.endKey()
		r.key = c.Key
	}
	var value record.Version
	if !c.isDeletion() && !c.EndsWithSession { // a backup leaves such keys out
		value = c.known()
	}
	if !c.Version.After(r.from) {
		r.atFrom = value
	}
	if !c.Version.After(r.to) {
		r.atTo = value
	}
}

func (r *rewinder) endKey() {
	for _, version := range []record.Version{r.atFrom, r.atTo} {
		if !version.IsZero() {
			r.toggle(r.key, version)
		}
	}
	r.atFrom, r.atTo = record.Version{}, record.Version{}
}
