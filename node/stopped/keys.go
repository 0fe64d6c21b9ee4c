package stopped

import (
	"errors"
	"slices"

	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// pageSize is how many keys of each node are compared at a time.
const pageSize = 4096

// Each calls fn with the value of each key that begins with prefix, in the order of the keys, until
// fn returns an error. It returns the keys whose value is damaged on all disks that have it.
// It leaves out the keys that are record.Hidden.
func (c *Cluster) Each(prefix string, fn func(record.Record) error) (damaged []string, err error) {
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
			switch {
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

// newest returns the newest record of a key. If its value is damaged on one disk, another one may
// have it.
func (c *Cluster) newest(key string) (newest record.Record, err error) {
	for _, n := range c.nodes {
		seen := n.head(key)
		if !seen.Version.After(newest.Version) && (err == nil || seen.Version != newest.Version) {
			continue
		}
		newest, err = seen, nil
		if seen.Exists() {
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
