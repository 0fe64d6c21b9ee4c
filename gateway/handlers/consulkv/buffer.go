package consulkv

import (
	"hash/maphash"
	"slices"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
)

const maxHeadBytes = 4 << 20 // bytes that the first pass keeps, to avoid reading them twice

// A buffer holds what a streamed list keeps between its two passes, within -max-inflight. A list
// needs only one page of 1,000 names. All else is optional, and all lists together take half of the memory for
// it. Heads only save time, so they stop at a quarter, and at maxHeadBytes each. Large values come on top: a
// kv.Fetcher reads them as they are sent, and waits up to limits.MaxMemoryWait for the memory of one.
//
// Of the tail it keeps a fingerprint of each name, so that the second pass leaves out keys that are
// new since the first. The index doesn't count such a key. If the key were in the answer and were
// deleted soon, the list would be back at its index, and the client would miss the deletion.
type buffer struct {
	mem                  *limits.Account // all that the list holds
	headQuota, tailQuota *limits.Account // the optional parts of that

	head       authz.List // the keys to send next
	headBytes  int        // charged for those
	valueBytes int        // the part of that for their values

	hasDropped bool // there was no room for the values of the head
	hasTail    bool
	tail       []fingerprints
	tailFull   bool // there was no room for the fingerprints of later names
}

// fingerprints stand for the names of one page.
type fingerprints struct {
	last   string   // the last name of the page
	sorted []uint64 // one fingerprint for each name
}

var fingerprintSeed = maphash.MakeSeed()

func fingerprint(name string) uint64 { return maphash.String(fingerprintSeed, name) }

// wantsHead reports whether the next page is likely to be kept.
func (b *buffer) wantsHead() bool { return !b.hasTail && b.headBytes < maxHeadBytes }

// keep takes in the keys of a page.
func (b *buffer) keep(keys authz.List, name func(key string) string) error {
	if b.head.Len() == 0 {
		return b.hold(keys)
	}
	if names, records := keys.Size(); b.wantsHead() && b.takeSpare(b.headQuota, names+records) {
		b.head, b.headBytes = b.head.Append(keys), b.headBytes+names+records
		b.valueBytes += records
		return nil
	}
	b.hasTail = true
	page := fingerprints{last: name(keys.Name(keys.Len() - 1))}
	size := 40 + len(page.last) + 8*keys.Len() // with the struct
	if b.tailFull = b.tailFull || !b.takeSpare(b.tailQuota, size); b.tailFull {
		return nil
	}
	page.sorted = make([]uint64, keys.Len())
	for i := range page.sorted {
		page.sorted[i] = fingerprint(name(keys.Name(i)))
	}
	slices.Sort(page.sorted)
	b.tail = append(b.tail, page)
	return nil
}

// keepValues charges the head with values that didn't come with their pages. It returns kv.ErrTooLong if they don't fit.
func (b *buffer) keepValues(bytes int) error {
	if b.headBytes+bytes > maxHeadBytes || !b.takeSpare(b.headQuota, bytes) {
		return kv.ErrTooLong
	}
	b.headBytes, b.valueBytes = b.headBytes+bytes, b.valueBytes+bytes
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

// hold makes keys the head, without their values if there is no room for those. The error says that there is
// no room for their names either.
func (b *buffer) hold(keys authz.List) error {
	names, records := keys.Size()
	err := b.mem.Grow(names)
	if b.head = keys; err == nil {
		b.headBytes = names
	}
	if err == nil && b.mem.Grow(records) == nil {
		b.headBytes, b.valueBytes = names+records, records
	} else {
		b.dropValues()
	}
	return err
}

// dropValues frees the values of the head. They are then read one by one.
func (b *buffer) dropValues() {
	b.hasDropped = true
	b.head.DropValues()
	b.mem.Shrink(b.valueBytes)
	b.headBytes, b.valueBytes = b.headBytes-b.valueBytes, 0
}

// takeSpare takes n bytes, if a quota allows it.
func (b *buffer) takeSpare(quota *limits.Account, n int) bool {
	if quota.Grow(n) != nil {
		return false
	}
	if b.mem.Grow(n) != nil {
		quota.Shrink(n)
		return false
	}
	return true
}

func (b *buffer) freeHead() {
	b.mem.Shrink(b.headBytes)
	b.headQuota.Close()
	b.head, b.headBytes, b.valueBytes = authz.List{}, 0, 0
}

// free gives back all memory. It may be called twice.
func (b *buffer) free() {
	b.freeHead()
	b.mem.Close()
	b.tailQuota.Close()
}
