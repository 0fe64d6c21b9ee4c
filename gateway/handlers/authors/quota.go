package authors

import "ringkv/hashring/base/limits"

// fewNotes is how many notes an address may have before it is kept out of the last quarter of a quota.
const fewNotes = 4

// A quota bounds the notes of one kind that a gateway stores in a day. Nobody is evicted for a newcomer, or a fleet of
// more clients would store a note for each write. Its last quarter is for addresses with few notes, so that one client
// with ever-changing tokens or reasons doesn't use up those of all others.
type quota struct {
	size, used int
	byAddress  map[string]int
	limit      *limits.Limit
}

func newQuota(size int, limit *limits.Limit) *quota {
	return &quota{size: size, byAddress: map[string]int{}, limit: limit}
}

// admits reports whether an address may have another note. It counts a rejection in the limit's metric.
func (q *quota) admits(address string) bool {
	free := q.size - q.used
	if free <= 0 || (free <= q.size/4 && q.byAddress[address] >= fewNotes) {
		q.limit.Reached()
		return false
	}
	return true
}

func (q *quota) take(address string) {
	q.used++
	q.byAddress[address]++
}

func (q *quota) release(address string) {
	q.used--
	q.byAddress[address]--
	if q.byAddress[address] == 0 {
		delete(q.byAddress, address)
	}
}
