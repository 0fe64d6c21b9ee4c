package offline

import (
	"errors"
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// pageSize is how many keys of each node are compared at a time.
const pageSize = 4096

// Each calls fn with the value of each key that begins with prefix, in the order of the keys, until
// fn returns an error. It returns the keys whose value is damaged on all disks that have it.
// It leaves out the keys that are record.Hidden. Of a transaction or a recursive delete it has all changes, or none.
func (c *Cluster) Each(prefix string, fn func(record.Record) error) (damaged []string, err error) {
	deletions, err := c.committedDeletions()
	if err != nil {
		return nil, err
	}
	decided := map[record.Version]map[string]record.Record{}
	for after := ""; ; {
		keys, more, err := c.keys(prefix, after)
		if err != nil {
			return damaged, err
		}
		for _, key := range keys {
			if record.Hidden(prefix, key) {
				continue
			}
			rec, err := c.newest(key)
			if id := rec.Pending(); err == nil && !id.IsZero() {
				if _, known := decided[id]; !known {
					if decided[id], err = c.changes(id); err != nil {
						delete(decided, id)
					}
				}
				rec = rec.Resolved(decided[id])
			}
			isDeleted := func(d *record.Deletion) bool { return d.Covers(key) && d.Version.After(rec.Version) }
			switch {
			case slices.ContainsFunc(deletions, isDeleted):
			case errors.Is(err, store.ErrCorrupt):
				damaged = append(damaged, key)
			case err == nil && rec.Exists():
				err = fn(rec)
			}
			if err != nil && !errors.Is(err, store.ErrCorrupt) {
				return damaged, err
			}
		}
		if !more {
			return damaged, nil
		}
		after = keys[len(keys)-1]
	}
}

// keys returns keys with that prefix that come after `after`, without a gap, and whether there are
// more.
func (c *Cluster) keys(prefix, after string) (keys []string, more bool, err error) {
	last := "" // all nodes have listed their keys up to this one; empty for the end
	for _, n := range c.nodes {
		from := len(keys)
		if err := n.List(prefix, after, func(k store.Listed) bool {
			keys = append(keys, k.Key)
			return len(keys) < from+pageSize
		}); err != nil {
			return nil, false, err
		}
		if len(keys) == from+pageSize && (last == "" || keys[len(keys)-1] < last) {
			last = keys[len(keys)-1]
		}
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	if last != "" {
		end, _ := slices.BinarySearch(keys, last)
		keys = keys[:end+1]
	}
	return keys, last != "", nil
}

// changes returns the new records of a transaction, nil unless it has committed. A decision on one disk
// will do: all keys were pending on a quorum before it was sent, and an abort has a later version.
func (c *Cluster) changes(id record.Version) (map[string]record.Record, error) {
	decision, err := c.newest(record.DecisionKey(id))
	if err != nil || record.VerdictOf(id, decision) != record.Committed {
		return nil, err
	}
	return record.DecodeChanges(id, decision.Value)
}

// committedDeletions returns the recursive deletes that may lack some tombstones.
func (c *Cluster) committedDeletions() (all []*record.Deletion, _ error) {
	ids := map[record.Version]bool{}
	for _, n := range c.nodes {
		for _, s := range n.states {
			if s == nil {
				continue
			}
			for _, d := range s.Deletions {
				if d.Version.IsZero() {
					ids[d.ID] = true
				} else {
					all = append(all, d)
				}
			}
		}
	}
	for id := range ids { // the nodes may have stopped before they heard of the decision
		decision, err := c.newest(record.DecisionKey(id))
		if err != nil {
			return nil, err
		}
		if record.VerdictOf(id, decision) != record.Committed {
			continue
		}
		d, err := record.DecodeDeletion(decision.Value)
		if err != nil {
			return nil, err
		}
		if d != nil {
			all = append(all, d)
		}
	}
	return all, nil
}

// newest returns the newest record of a key. If its value is damaged on one disk, another one may
// have it.
func (c *Cluster) newest(key string) (newest record.Record, err error) {
	for _, n := range c.nodes {
		seen := n.head(key)
		if !seen.Version.After(newest.Version) && (err == nil || seen.Version != newest.Version) {
			continue
		}
		newest, err = seen, nil
		// A marked tombstone may be pending, unless the GC watermark stands for it.
		if h, _ := n.Head(key); seen.Exists() || (h.Marked && h.Version == seen.Version) {
			newest, _, err = n.Get(key)
			newest.Version = seen.Version
		}
	}
	return newest, err
}

// head returns a node's record of a key, without the value. A missing key counts as deleted at the
// GC watermark, since its tombstone may have been collected. But if the node has lost records, a
// missing key proves nothing.
func (n *node) head(key string) record.Record {
	h, _ := n.Head(key)
	rec := record.Record{Key: key, Version: h.Version, Deleted: h.Deleted}
	if s := n.states[hashring.SlotOf(key)]; s != nil && n.intact {
		rec, _ = replica.Seen(rec, s.Watermark)
	}
	return rec
}
