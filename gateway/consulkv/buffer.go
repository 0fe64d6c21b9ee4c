package consulkv

import (
	"hash/maphash"
	"slices"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
)

const (
	headBytes   = 4 << 20 // bytes that the first pass keeps, to avoid reading them twice
	listedBytes = 40      // size of a coordinator.Listed
	recordBytes = 144     // size of a record.Record
)

// A buffer holds what a streamed list keeps between its two passes, within -max-inflight. A list
// needs only one page. All else is optional, and all lists together take half of the memory for it.
// Heads only save time, so they stop at a quarter.
//
// Of the tail it keeps a fingerprint of each name, so that the second pass leaves out keys that are
// new since the first. The index doesn't count such a key. If the key were in the answer and were
// deleted soon, the list would be back at its index, and the client would miss the deletion.
type buffer struct {
	of *server

	head       []coordinator.Listed // the keys to send next
	nameBytes  int                  // bytes reserved for the names in head
	valueBytes int                  // bytes reserved for the values in head
	headSpare  int                  // the optional part of both: see takeSpare

	hasTail   bool
	tailAfter string // the tail begins behind this key
	tail      []fingerprints
	tailBytes int
	tailFull  bool // there was no room for the fingerprints of later names
}

// fingerprints stand for the names of one page.
type fingerprints struct {
	last   string   // the last name of the page
	sorted []uint32 // one fingerprint for each name
}

var fingerprintSeed = maphash.MakeSeed()

func fingerprint(name string) uint32 { return uint32(maphash.String(fingerprintSeed, name)) }

// wantsHead reports whether the next page is likely to be kept.
func (b *buffer) wantsHead() bool { return !b.hasTail && b.nameBytes+b.valueBytes < headBytes }

// keep takes in the keys of a page that begins behind after.
func (b *buffer) keep(keys []coordinator.Listed, after string, name func(key string) string) error {
	if len(b.head) == 0 {
		if !b.hold(keys) {
			return status500(httpapi.Overloaded,
				"the requests under way hold all the memory they may: try again in a moment")
		}
		return nil
	}
	if names, values := sizeOf(keys); b.wantsHead() && b.takeSpare(names+values, 4) {
		b.head, b.headSpare = append(b.head, keys...), b.headSpare+names+values
		b.nameBytes, b.valueBytes = b.nameBytes+names, b.valueBytes+values
		return nil
	}
	if !b.hasTail {
		b.hasTail, b.tailAfter = true, after
	}
	page := fingerprints{last: name(keys[len(keys)-1].Key)}
	size := listedBytes + len(page.last) + 4*len(keys)
	if b.tailFull = b.tailFull || !b.takeSpare(size, 2); b.tailFull {
		return nil
	}
	page.sorted = make([]uint32, len(keys))
	for i, k := range keys {
		page.sorted[i] = fingerprint(name(k.Key))
	}
	slices.Sort(page.sorted)
	b.tail, b.tailBytes = append(b.tail, page), b.tailBytes+size
	return nil
}

// counted reports whether the first pass has found a name of the tail, or may have. Names have to
// come in order.
func (b *buffer) counted(name string) bool {
	for len(b.tail) > 0 && b.tail[0].last < name {
		b.tail = b.tail[1:]
	}
	if len(b.tail) == 0 {
		return b.tailFull
	}
	_, found := slices.BinarySearch(b.tail[0].sorted, fingerprint(name))
	return found
}

// hold makes keys the head, without their values if there is no room for those. It reports whether
// there was room for their names.
func (b *buffer) hold(keys []coordinator.Listed) bool {
	names, values := sizeOf(keys)
	b.head = keys
	fits := b.of.values.Take(names) == nil
	if fits {
		b.nameBytes = names
	}
	if fits && b.of.values.Take(values) == nil {
		b.valueBytes = values
	} else {
		b.dropValues()
	}
	return fits
}

func sizeOf(keys []coordinator.Listed) (names, values int) {
	for _, k := range keys {
		if names += listedBytes + len(k.Key); k.Record != nil {
			values += recordBytes + len(k.Record.Value)
		}
	}
	return names, values
}

// takeSpare takes n bytes, unless all lists would then hold more than 1/share of -max-inflight beyond
// their first pages.
func (b *buffer) takeSpare(n int, share int64) bool {
	if b.of.spare.Add(int64(n)) > b.of.values.MaxInflight/share || b.of.values.Take(n) != nil {
		b.of.spare.Add(-int64(n))
		return false
	}
	return true
}

// dropValues frees the values of the head. They are then read one by one.
func (b *buffer) dropValues() {
	for i := range b.head {
		b.head[i].Record = nil
	}
	b.of.values.Give(b.valueBytes)
	b.valueBytes = 0
}

func (b *buffer) freeHead() {
	b.of.values.Give(b.nameBytes + b.valueBytes)
	b.of.spare.Add(-int64(b.headSpare))
	b.head, b.nameBytes, b.valueBytes, b.headSpare = nil, 0, 0, 0
}

// free gives back all memory. It may be called twice.
func (b *buffer) free() {
	b.freeHead()
	b.of.values.Give(b.tailBytes)
	b.of.spare.Add(-int64(b.tailBytes))
	b.tail, b.tailBytes = nil, 0
}
