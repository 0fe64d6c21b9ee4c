package replica

import (
	"slices"
	"strings"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/deletions"
	"ringkv/node/store"
)

// This file applies recursive deletes to lists. A list leaves out the keys that a standing deletion has replaced. Where it can, it
// seeks past the folder, and looks only at the keys that were spared, or have been stored since the announcement.

// A listQuery is a request for a list, with the deletions that apply to it.
type listQuery struct {
	*wire.Request
	deleted []listedDeletion
	from    keySource
}

// A keySource is the store, or a snapshot of it. store.Store documents the methods.
type keySource interface {
	List(prefix, after string, fn func(store.Listed) bool) error
	Read(keys []store.Listed, fn func(i int, r record.Record, err error) bool)
}

type listedDeletion struct {
	*record.Deletion
	// hasAllBallots says that the deletion is above the ballots of all older records, so that none of them is an open intent.
	hasAllBallots bool
	// skippable is nil if the list has to walk all keys of the deletion.
	skippable *deletions.Entry
}

// newListQuery has to be called after a new change feed has been opened, and before any key is read.
func (r *Replica) newListQuery(req *wire.Request) *listQuery {
	q := &listQuery{Request: req, from: r.store}
	o := req.List.Deletions
	if r.deletions.IsEmpty() || (o != nil && (o.AsStored || o.Step != 0)) {
		return q
	}
	entries := r.deletions.Standing(req.Key)
	for _, id := range knownDeletions(req) {
		if e := r.deletions.Find(id); e != nil && !slices.Contains(entries, e) {
			entries = append(entries, e)
		}
	}
	for _, e := range entries {
		surveyed := e.Progress().Surveyed
		d := listedDeletion{Deletion: e.Deletion()}
		if d.Version.IsZero() {
			continue
		}
		d.hasAllBallots = !surveyed.IsZero() && d.Version.After(surveyed)
		if d.hasAllBallots && !d.Overlaps(record.ReservedPrefix) {
			d.skippable = e
		}
		q.deleted = append(q.deleted, d)
	}
	return q
}

func knownDeletions(req *wire.Request) []record.Version {
	if req.List.Deletions == nil {
		return nil
	}
	return req.List.Deletions.Known
}

// awaitsVerdicts reports whether a list can't be answered at once.
func (r *Replica) awaitsVerdicts(req *wire.Request) bool {
	if req.List.DiskState {
		return false
	}
	isUndecided := func(e *deletions.Entry) bool { return !e.IsDecided() }
	return len(knownDeletions(req)) > 0 || slices.ContainsFunc(r.deletions.Standing(req.Key), isUndecided)
}

// listAfterDeletions calls fn for the keys of a list behind after, as its deletions have left them.
func (r *Replica) listAfterDeletions(q *listQuery, after string, fn func(store.Listed) bool) error {
	if len(q.deleted) == 0 {
		return listWithoutDecisions(q.from, q.Key, after, fn)
	}
	for {
		var rest *folderRest
		err := listWithoutDecisions(q.from, q.Key, after, func(k store.Listed) bool {
			d := q.apply(&k)
			if d == nil {
				return fn(k)
			}
			rest = r.restOfDeletedFolder(d, q.Key, k.Key)
			return rest == nil
		})
		if err != nil || rest == nil {
			return err
		}
		for _, key := range rest.keys {
			goesOn := true
			err := q.from.List(key, "", func(k store.Listed) bool {
				if k.Key == key && q.apply(&k) == nil {
					goesOn = fn(k)
				}
				return false
			})
			if err != nil || !goesOn {
				return err
			}
		}
		after = wire.Behind(rest.prefix)
	}
}

// A folderRest has the only keys of a deleted folder that a list may still find, sorted.
type folderRest struct {
	prefix string
	keys   []string
}

// restOfDeletedFolder returns what a list of a prefix has to look at behind one of d's keys, or nil if only a walk can tell.
func (r *Replica) restOfDeletedFolder(d *listedDeletion, prefix, after string) *folderRest {
	if d.skippable == nil {
		return nil
	}
	keys, isKnown := d.skippable.Changed()
	if !isKnown || r.store.Stats().Unrepaired > 0 { // the version of a damaged record may be unknown
		d.skippable = nil
		return nil
	}
	keys = slices.DeleteFunc(append(keys, d.Spared...), func(key string) bool {
		return key <= after || !strings.HasPrefix(key, prefix)
	})
	slices.Sort(keys)
	return &folderRest{d.Prefix, slices.Compact(keys)}
}

// apply turns a key that a deletion has replaced into its tombstone. It returns the deletion if the list leaves that out.
// A list with a cut needs the tombstones that are later than that.
func (q *listQuery) apply(k *store.Listed) (omittedBy *listedDeletion) {
	for i := range q.deleted {
		d := &q.deleted[i]
		if k.Damaged || k.Version.After(d.Version) || !d.Covers(k.Key) {
			continue
		}
		mayHaveIntent := k.Marked && (k.Version == d.Version || !d.hasAllBallots)
		isAfterCut := !q.Ballot.IsZero() && d.Version.After(q.Ballot)
		if !mayHaveIntent && !isAfterCut {
			return d
		}
		k.Deleted = true
		if !k.Marked { // otherwise the store reads the record by its version, and resolve follows
			k.Version = d.Version
		}
	}
	return nil
}

// resolve returns what a record that the list has read from the disk stands for.
func (q *listQuery) resolve(key string, rec record.Record, now time.Time) record.Record {
	for _, d := range q.deleted {
		if d.Version.After(rec.Version) && d.Covers(key) {
			rec.Key = key
			rec = d.Tombstone(rec, now)
		}
	}
	return rec
}

// newestDeletion returns the highest version of the list's deletions.
func (q *listQuery) newestDeletion() (newest record.Version) {
	for _, d := range q.deleted {
		newest = record.Later(newest, d.Version)
	}
	return newest
}

func (q *listQuery) deletionReport() *wire.DeletionReport {
	return reportOf(q.deleted, func(d listedDeletion) wire.StandingDeletion { return wire.StandingDeletion{ID: d.ID} })
}
