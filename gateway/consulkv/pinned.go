package consulkv

import (
	"hash/crc32"

	"ringkv/gateway/consulproxy"
	"ringkv/gateway/watch"
	"ringkv/gateway/wire"
)

// Lists and trees leave out the keys of -consul-keys. What ringkv has under those names, from before the flag or by
// /kv/, is not what a client gets for the single key.

// pinsBelow returns the entries of -consul-keys that select keys with a prefix.
func (e *extras) pinsBelow(prefix string) consulproxy.Keys {
	if e.owners == nil {
		return nil
	}
	return e.owners.PinsBelow(prefix)
}

// omits reports whether a list leaves a key out. One that stands for its subfolder stays, since that may have others.
func (q *query) omits(key string) bool {
	if !q.pins.Has(key) {
		return false
	}
	_, nested := wire.Subfolder(key, q.key, q.separator())
	return !nested
}

// withPins returns the summary for the index of a list that omits keys. So the index changes when they show again.
func (q *query) withPins(list watch.Summary) watch.Summary {
	for _, pin := range q.pins {
		list.Hash += crc32.ChecksumIEEE([]byte(pin))
	}
	return list
}
