package replica

import "ringkv/hashring/protocol/record"

// maxMarked bounds marked, to about 2 MB. Beyond it all are forgotten.
const maxMarked = 8192

// marked has the last records whose heads aren't plain, without their values. The store's index lacks
// their ballots and locks, so each accept would read from the disk what its prepare has just written,
// and each plain write the ballot that it carries along.
// Only the committer may use it.
type marked map[string]record.Record

// stored notes the records of a batch that is durable.
func (h *marked) stored(records []record.Record) {
	for _, rec := range records {
		isMarked := !rec.Origin.IsZero() || rec.Lock != nil || rec.Ballot.After(rec.Version)
		carriesBallot := !rec.Derived && !rec.Ballot.IsZero()
		if !isMarked && !carriesBallot {
			continue // its head is plain, so an earlier entry doesn't count
		}
		if *h == nil || len(*h)*nameWeight(rec.Key) >= maxMarked {
			*h = marked{}
		}
		(*h)[rec.Key] = rec.Head()
	}
}

// storedHead is Stored without the value, for the committer.
func (r *Replica) storedHead(key string) (record.Record, error) {
	if rec, known := r.markedHead(key); known {
		return r.reserved.Actual(rec), nil
	}
	if place, known := r.probed.places[key]; known {
		if h, _ := r.store.Head(key); !h.Plain() {
			return r.probed.records[place].Head(), nil
		}
	}
	return r.Stored(key, false)
}

// markedHead returns the entry of key in r.marked, if that is still what the store has.
func (r *Replica) markedHead(key string) (record.Record, bool) {
	rec, known := r.marked[key]
	if !known {
		return rec, false
	}
	h, found := r.store.Head(key)
	return rec, found && !h.Plain() && !h.Damaged && h.Version == rec.Version
}
