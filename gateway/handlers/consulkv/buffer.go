package consulkv

import (
	"iter"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/frontcode"
	"ringkv/hashring/base/limits"
)

const maxHeadBytes = 4 << 20 // bytes that the first pass keeps, to avoid reading them twice

// A buffer holds what a streamed list keeps between its two passes, within -max-inflight. A list
// needs only one page of 1,000 names. All else is optional, and all lists together take half of the memory for
// it. Heads only save time, so they stop at a quarter, and at maxHeadBytes each. Large values come on top: a
// kv.Fetcher reads them as they are sent, and waits up to limits.MaxMemoryWait for the memory of one.
//
// A list of names keeps only its first page as a head. The later names are in front coding, so that millions fit.
type buffer struct {
	mem                   *limits.Account // all that the list holds
	headQuota, namesQuota *limits.Account // the optional parts of that

	head       authz.List // the keys to send next
	headBytes  int        // charged for those
	valueBytes int        // the part of that for their values

	hasDropped bool // there was no room for the values of the head
	hasTail    bool

	names      [][]byte // the names behind the head, a page at a time
	namesBytes int      // charged for those
}

// wantsHead reports whether the next page is likely to be kept.
func (b *buffer) wantsHead() bool { return !b.hasTail && b.headBytes < maxHeadBytes }

// keepInHead adds the keys of a page to the head, and reports whether they have fitted.
func (b *buffer) keepInHead(keys authz.List) bool {
	names, records := keys.Size()
	if !b.wantsHead() || !b.takeSpare(b.headQuota, names+records) {
		return false
	}
	b.head, b.headBytes = b.head.Append(keys), b.headBytes+names+records
	b.valueBytes += records
	return true
}

// keepNames keeps the names under which the keys of a page show, and reports whether they have fitted.
func (b *buffer) keepNames(keys authz.List, nameOf func(key string) string) bool {
	const usualBytes = 8
	page, last := make([]byte, 0, usualBytes*keys.Len()), ""
	for i := range keys.Len() {
		name := nameOf(keys.Name(i))
		page = frontcode.Append(page, last, name)
		last = name
	}
	if !b.takeSpare(b.namesQuota, cap(page)) {
		return false
	}
	b.names = append(b.names, page)
	b.namesBytes += cap(page)
	return true
}

// keptNames yields the names of keepNames.
func (b *buffer) keptNames() iter.Seq[string] {
	return func(yield func(string) bool) {
		var name []byte
		for _, page := range b.names {
			for len(page) > 0 {
				shared, suffix, rest, _ := frontcode.Cut(page, len(name)) // never fails for what keepNames has made
				name, page = append(name[:shared], suffix...), rest
				if !yield(string(name)) {
					return
				}
			}
		}
	}
}

func (b *buffer) freeNames() {
	b.mem.Shrink(b.namesBytes)
	b.namesQuota.Close()
	b.names, b.namesBytes = nil, 0
}

// keepValues charges the head with values that didn't come with their pages. It returns kv.ErrNeedsSnapshot if they don't fit.
func (b *buffer) keepValues(bytes int) error {
	if b.headBytes+bytes > maxHeadBytes || !b.takeSpare(b.headQuota, bytes) {
		return kv.ErrNeedsSnapshot
	}
	b.headBytes, b.valueBytes = b.headBytes+bytes, b.valueBytes+bytes
	return nil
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
	b.freeNames()
	b.mem.Close()
}
