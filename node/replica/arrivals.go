package replica

import (
	"math"
	"sort"
	"sync"
	"time"

	"ringkv/hashring/protocol/record"
)

// arrivals knows for how long this node has stored no record up to a version. That bounds the time for which the records of
// a list have been here, whatever the clocks of their writers said, and without a time for each key:
//
//	batches stored:   at 10:00 versions from 50    at 10:01 from 40    at 10:02 from 70
//	a list whose highest version is 60 has been here since 10:01
//
// It is safe for concurrent use.
type arrivals struct {
	mu      sync.Mutex
	storing uint64    // the lowest HLC of the batch that is on its way to the disk, or noArrival
	batches []arrival // both members rise, and the first has the lowest 0
}

// An arrival is a batch after which only higher versions have been stored.
type arrival struct {
	at     time.Time
	lowest uint64
}

const (
	noArrival   = math.MaxUint64
	maxArrivals = 512
)

func newArrivals() *arrivals {
	return &arrivals{storing: noArrival, batches: []arrival{{at: time.Now()}}}
}

// begin comes before readers can see a batch, whose lowest HLC it takes.
func (a *arrivals) begin(lowest uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.storing = lowest
}

// end comes once readers can see all of that batch.
func (a *arrivals) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	lowest := a.storing
	if lowest == noArrival {
		return
	}
	a.storing = noArrival
	n := len(a.batches)
	for n > 0 && a.batches[n-1].lowest >= lowest {
		n--
	}
	a.batches = append(a.batches[:n], arrival{time.Now(), lowest})
	if len(a.batches) < maxArrivals {
		return
	}
	// Merge the older half in pairs. That can only make records seem younger.
	for i := range maxArrivals / 4 {
		a.batches[i] = arrival{a.batches[2*i+1].at, a.batches[2*i].lowest}
	}
	a.batches = append(a.batches[:maxArrivals/4], a.batches[maxArrivals/2:]...)
}

// age returns a time for which all records up to an HLC have been here. The caller must have read them before.
func (a *arrivals) age(highest uint64) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.storing <= highest {
		return 0
	}
	n := sort.Search(len(a.batches), func(i int) bool { return a.batches[i].lowest > highest })
	return time.Since(a.batches[n-1].at)
}

// lowestArrival returns the lowest HLC of the records and deletions that a batch brings. It is 0 if a slot moves, since the node's old
// records may then begin to count for a quorum.
func (b *batch) lowestArrival(records []record.Record) uint64 {
	for slot, s := range b.states {
		if was := b.r.State(slot); was == nil || was.Promised.Epoch != s.Promised.Epoch || was.Ready() != s.Ready() {
			return 0
		}
	}
	lowest := uint64(noArrival)
	if b.deletions != nil {
		for _, v := range b.deletions.committedAt {
			lowest = min(lowest, v.HLC)
		}
	}
	for i := range records {
		if rec := &records[i]; !b.promised[rec.Key] {
			lowest = min(lowest, rec.Version.HLC)
		}
	}
	return lowest
}
