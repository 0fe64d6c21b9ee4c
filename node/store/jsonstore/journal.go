package jsonstore

import (
	"context"
	"hash/maphash"
	"sort"
	"sync"

	"ringkv/node/store/jsonstore/internal/jsonl"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// A journal lists the records of a segment that has no version index on disk yet: 16 bytes each, in
// file order. With it, a query for a few keys or for recent changes reads only the matching lines.
// Building an index in memory instead would take most of a second for a full segment.
type journal struct {
	mu      sync.Mutex // guards the rest
	entries []journalEntry
	// The records between these offsets are listed. from is above 0 until the first query: an
	// earlier process may have written the lines before it.
	from, to int64
}

type journalEntry struct {
	hlc  uint64 // Version.HLC of the record
	hash uint32 // keyHash of its key
	off  uint32
}

// journalSegments is how many segments keep their journal at most, the newest ones.
const journalSegments = maxUnindexed + 2

var seed = maphash.MakeSeed()

func keyHash(key string) uint32 { return uint32(maphash.String(seed, key)) }

// add lists a batch that has just been appended to the segment.
func (j *journal) add(batch []placed) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for i := range batch {
		l := &batch[i]
		if int64(l.Off) < j.to { // complete has seen the segment's new size, and reads this line
			continue
		}
		if j.to == 0 {
			j.from = int64(l.Off)
		}
		j.to = int64(l.Off) + int64(l.Size)
		if l.Kind == jsonl.KindRecord {
			j.entries = append(j.entries, journalEntry{l.Version.HLC, keyHash(l.Key), l.Off})
		}
	}
}

// drop frees the journal of a sealed segment.
func (j *journal) drop() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries, j.from, j.to = nil, 0, 0
}

// complete returns all entries, and where the last line ends. It first reads the part of the
// segment that isn't listed, even if the caller gives up meanwhile. One call at a time.
func (j *journal) complete(ctx context.Context, s *Store, src source) (
	[]journalEntry, int64, error,
) {
	j.mu.Lock()
	if j.to == 0 {
		j.from = src.seg.size.Load()
		j.to = j.from
	}
	entries, from, to := j.entries, j.from, j.to
	j.mu.Unlock()
	if from == 0 {
		return entries, to, nil
	}
	var head []journalEntry
	src.size = from
	if err := s.scan(context.WithoutCancel(ctx), &src, 0, func(e *versionindex.Entry) {
		if len(head) == 0 || head[len(head)-1].off != e.Off { // a line's second entry is for its Origin
			head = append(head, journalEntry{e.Version.HLC, keyHash(e.Key), e.Off})
		}
	}); err != nil {
		return nil, 0, err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.to == 0 { // dropped meanwhile
		return append(head, entries...), to, nil
	}
	j.entries, j.from = append(head, j.entries...), 0
	return j.entries, j.to, nil
}

// isEmpty reports whether nothing of the segment is listed.
func (j *journal) isEmpty() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.to == 0
}

// journalMatches returns the indexes of the entries that may be of one of the keys or, if keys is
// nil, of those with a version from that HLC on. It returns false if there are more than limit.
func journalMatches(entries []journalEntry, keys []string, from uint64, limit int) (
	found []int, ok bool,
) {
	if limit < 0 {
		return nil, false
	}
	var maybe [1 << 12]bool // a filter that spares most entries the map lookup
	hashes := make(map[uint32]bool, len(keys))
	for _, key := range keys {
		hash := keyHash(key)
		hashes[hash], maybe[hash%uint32(len(maybe))] = true, true
	}
	for i, e := range entries {
		if (keys == nil && e.hlc >= from) || (maybe[e.hash%uint32(len(maybe))] && hashes[e.hash]) {
			if found = append(found, i); len(found) > limit {
				break
			}
		}
	}
	return found, len(found) <= limit
}

// searchJournal answers a query from the segment's journal, and reports whether it did. It declines
// once the queries of this minute have cost half as much as extending the index in memory, which is
// faster to search.
func (m *memIndex) searchJournal(ctx context.Context, s *Store, src source,
	c *versionindex.Collector) (done bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	j := &src.seg.journal
	keys, narrow := c.Narrow()
	if m.indexed >= src.size || !narrow || s.options.History == 0 || (!src.active && j.isEmpty()) {
		return false, nil
	}
	entries, end, err := j.complete(ctx, s, src)
	if err != nil {
		return false, err
	}
	m.journalCost += 1 + len(entries)>>10 // checking 1,024 entries costs less than reading a line
	known := sort.Search(len(entries), func(i int) bool { return int64(entries[i].off) >= m.indexed })
	found, ok := journalMatches(entries, keys, c.From.HLC, (len(entries)-known)/2-m.journalCost)
	if !ok {
		return false, nil
	}
	m.journalCost += len(found)
	for n := 0; len(found) > 0 && err == nil; found = found[n:] {
		for n = 1; n < len(found) && found[n] == found[0]+n; n++ { // neighbours share a read
		}
		if src.size = end; found[0]+n < len(entries) {
			src.size = int64(entries[found[0]+n].off)
		}
		err = s.scan(ctx, &src, int64(entries[found[0]].off), c.Add)
	}
	return true, err
}
