package consulkv

import (
	"fmt"
	"net/http"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/hashring/protocol/record"
)

// A client sends back the index of its last answer, and waits until the key or the list has another
// one. Consul counts all writes for that. ringkv's gateways share no counter, so they make the
// index of what they find:
//
//	a key      its ModifyIndex: even, and above 1<<48
//	a list     from 1<<32 to 1<<48: even. The low 32 bits are the list's hash
//	no value   the client's own index with the last bit set: odd. For the first index of an empty list, see emptylist.go
//
// Clients start again if an index falls. So that of a list also depends on the client's last one,
// and grows. Lists stay below keys, since some clients skip entries that aren't above the list's
// index.

// FirstIndex is the lowest index that ringkv gives out, other than 1 for a key without a value. Those
// in between come from Consul.
const FirstIndex = 1 << 32

// The indexes of lists are those from FirstIndex up to endOfLists.
const endOfLists = 1 << 48

// ownIndex replaces an index of Consul, which a client has kept while it changed its address. An odd
// one would pass for "the client knows that there is no value", and it would miss a deletion.
func ownIndex(client uint64) uint64 {
	if client > 1 && client < FirstIndex {
		return FirstIndex
	}
	return client
}

// pauseForOtherKind delays a list whose client sends the index of a key, and the other way round. Consul documents the
// index of a list as its highest ModifyIndex, and some client libraries don't show the header.
func (q *query) pauseForOtherKind(r *http.Request) {
	ofKey, ofList := q.index >= endOfLists, FirstIndex < q.index && q.index < endOfLists && q.index%2 == 0
	if r.Method == http.MethodGet && ((q.prefix && ofKey) || (!q.prefix && ofList)) {
		q.pause(r, consulapi.ForeignPause)
	}
}

// keyIndex returns the index of what a key holds, for a client that has the index `client`. If that
// is the same, nothing has changed for the client.
func keyIndex(client uint64, r record.Record) uint64 {
	if !r.Exists() {
		return client | 1
	}
	return r.Known().Index()
}

// risingKeyIndex is keyIndex for a key that may return to an earlier version, as when a rollout is taken back. Like the
// index of a list, it then is the next number above the client's that ends in the same 32 bits.
func risingKeyIndex(client uint64, r record.Record) uint64 {
	const span, end = 1 << 32, 1 << 53
	index := keyIndex(client, r)
	if index < client && client < end-span {
		index += (client - index + span - 1) / span * span
	}
	return index
}

// machineKeyIndex is keyIndex below /as/. The index of a planned value ends in a hash of its content, and a client that
// has it keeps it when that content is committed. Otherwise consul watch would run its handler on all machines at once.
func machineKeyIndex(client uint64, r record.Record, isPlanned bool) uint64 {
	const span, end = 1 << 32, 1 << 53
	index := risingKeyIndex(client, r)
	if !r.Exists() || (r.Lock != nil && r.Lock.Index > 0) || index == client || (!isPlanned && client < endOfLists) {
		return index
	}
	hash := uint32(xxhash.Sum64(r.Value)^xxhash.Sum64String(fmt.Sprint(r.Flags, r.Key))) &^ 1
	below := index - uint64(uint32(index)-hash) // so that the index of the next write is higher, if possible
	switch {
	case uint32(client) == hash:
		return client
	case !isPlanned || below >= end-span:
		return index
	case below < max(client, endOfLists):
		return below + span
	}
	return below
}

func (q *query) keyIndex(r record.Record) uint64 {
	if q.view != nil {
		return machineKeyIndex(q.index, r, q.view.IsPlanned(r))
	}
	return keyIndex(q.index, r)
}

// ListIndex is keyIndex for a list. It returns the client's index if that ends in the list's hash,
// else the next higher number that does. It begins again when the numbers of lists are used up.
func ListIndex(client uint64, list watch.Summary) uint64 {
	if list.Keys == 0 {
		return client | 1
	}
	hash := uint64(list.Hash &^ 1)
	if client < FirstIndex || client >= endOfLists {
		return FirstIndex | hash
	}
	const low = 1<<32 - 1
	index := client&^low | hash
	if index < client {
		index += 1 << 32
	}
	if index >= endOfLists {
		return FirstIndex | hash
	}
	return index
}
