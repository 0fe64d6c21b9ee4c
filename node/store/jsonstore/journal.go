package jsonstore

import (
	"context"
	"hash/maphash"
	"sort"
	"sync"

	"ringkv/gateway/past"
)

// A journal lists the records of a segment that has no catalog on disk yet: 16 bytes each, in the
// order of the file. With it, a query for a few keys or for recent changes reads only these lines.
// Building a catalog in memory instead would take most of a second for a full segment.
type journal struct {
	mu      sync.Mutex // guards the rest
	entries []journalEntry
	// The records between these offsets are listed. from is above 0 until the first query: an
	// earlier process may have written the lines before it.
	from, to int64
}

type journalEntry struct {
	hlc  uint64 // of the version
	hash uint32 // of the key
	off  uint32
}

// journalSegments is how many segments keep their journal at most, the newest ones.
const journalSegments = keysMost + 2

func keyHash(key string) uint32 { return uint32(maphash.String(seed, key)) }

// add lists a batch that has just been appended to the segment.
func (j *journal) add(batch []placed) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for i := range batch {
		l := &batch[i]
		if int64(l.off) < j.to { // complete has seen the segment's new size, and reads this line
			continue
		}
		if j.to == 0 {
			j.from = int64(l.off)
		}
		j.to = int64(l.off) + int64(l.size)
		if l.kind == kindRecord {
			j.entries = append(j.entries, journalEntry{l.Version.HLC, keyHash(l.Key), l.off})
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
	if err := s.scan(context.WithoutCancel(ctx), &src, 0, func(c *change) {
		if len(head) == 0 || head[len(head)-1].off != c.off { // the second change is its Origin
			head = append(head, journalEntry{c.Version.HLC, keyHash(c.Key), c.off})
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

// journalMatches returns the indexes of the entries that may matter to an answer. It returns false
// if there are more than limit.
func journalMatches(entries []journalEntry, a *answer, limit int) (found []int, ok bool) {
	if limit < 0 {
		return nil, false
	}
	keys := a.keys
	if a.Key != "" {
		keys = []string{a.Key}
	}
	var maybe [1 << 12]bool // spares most entries the map
	hashes := make(map[uint32]bool, len(keys))
	for _, key := range keys {
		hash := keyHash(key)
		hashes[hash], maybe[hash%uint32(len(maybe))] = true, true
	}
	from := a.From.HLC
	for i, e := range entries {
		if keys == nil && e.hlc >= from || maybe[e.hash%uint32(len(maybe))] && hashes[e.hash] {
			if found = append(found, i); len(found) > limit {
				break
			}
		}
	}
	return found, len(found) <= limit
}

// isNarrow reports whether a journal can tell which lines matter to an answer.
func (a *answer) isNarrow() bool {
	return a.Key != "" || a.keys != nil || a.selects != nil && a.Filter == past.Changed
}

// askJournal answers from the segment's journal, and reports whether it did. It declines once the
// queries of this minute have cost half as much as bringing the catalog in memory up to date, which
// is faster to search.
func (r *recent) askJournal(ctx context.Context, s *Store, a *answer) (done bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	src, j := *a.in, &a.in.seg.journal
	if r.upTo >= src.size || !a.isNarrow() || s.past.history == 0 || !src.active && j.isEmpty() {
		return false, nil
	}
	entries, end, err := j.complete(ctx, s, src)
	if err != nil {
		return false, err
	}
	r.spent += 1 + len(entries)>>10 // to look at 1,024 entries costs less than to read a line
	known := sort.Search(len(entries), func(i int) bool { return int64(entries[i].off) >= r.upTo })
	found, ok := journalMatches(entries, a, (len(entries)-known)/2-r.spent)
	if !ok {
		return false, nil
	}
	r.spent += len(found)
	for n := 0; len(found) > 0 && err == nil; found = found[n:] {
		for n = 1; n < len(found) && found[n] == found[0]+n; n++ { // neighbours share a read
		}
		if src.size = end; found[0]+n < len(entries) {
			src.size = int64(entries[found[0]+n].off)
		}
		err = s.scan(ctx, &src, int64(entries[found[0]].off), a.add)
	}
	return true, err
}
