package keydir

import (
	"hash/maphash"
	"sync/atomic"
)

// counters is the length of each row of a sketch. A folder is taken for another only if they share a counter in both
// rows, which happens to one pair in 16 million.
const counters = 4096

// A sketch counts bytes by folder. It is a count-min sketch, so a client that creates folders without end can't make it
// larger. One goroutine at a time may add to it, while any number read it.
type sketch [2][counters]atomic.Int64

func (s *sketch) countersOf(folder string) [2]*atomic.Int64 {
	hash := maphash.String(seed, folder)
	return [2]*atomic.Int64{&s[0][hash%counters], &s[1][hash>>32%counters]}
}

func (s *sketch) of(folder string) int64 {
	pair := s.countersOf(folder)
	return min(pair[0].Load(), pair[1].Load())
}

// add changes the count of a folder, which never falls below 0.
func (s *sketch) add(folder string, bytes int64) {
	for _, counter := range s.countersOf(folder) {
		counter.Store(max(0, counter.Load()+bytes))
	}
}
