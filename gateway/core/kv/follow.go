package kv

import (
	"context"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/internal/listmerge"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// This file takes the Snapshot of trees that change more often than they can be listed. Only the first pass
// lists them. The others ask the nodes' change feeds, which takes one round trip whatever the size of a tree.
//
// As in snapshot.go, two passes that agree have a moment in common. One key need not even rest: if no other
// has changed from pass 1 to pass 3, they all held their values when pass 2 read that key.
//
//	pass 1    a at 5 ... k at 7
//	pass 2                        a at 5 ... k at 8                        <- the moment
//	pass 3                                            a at 5 ... k at 9
//
// Every read is a linearizable one of the present, so this needs neither history nor clocks that agree.

// maxFollowingPasses bounds the requests that one Snapshot sends to nodes that answer quickly.
const maxFollowingPasses = 500

// A Follower is a Reader that knows what has changed. *coordinator.Coordinator documents the methods.
type Follower interface {
	Getter
	Scan(ctx context.Context, prefix string, opt coordinator.FollowOptions,
		page func(keys []coordinator.Entry, upTo string) (bool, error)) (*coordinator.Cursor, error)
	Changes(ctx context.Context, prefix string, since *coordinator.Cursor,
		opt coordinator.FollowOptions) ([]coordinator.Entry, *coordinator.Cursor, error)
}

var _ Follower = (*coordinator.Coordinator)(nil)

// follow is Snapshot by the change feeds. It returns coordinator.ErrCursorLost if those don't suffice.
func follow(ctx context.Context, from Follower, set ReadSet, mem *limits.Account) (map[string]record.Record, error) {
	f := &following{from: from, mem: mem}
	var singles seen
	trees := make([]followedTree, len(set.Trees))
	restless := "" // restless is the key that the pass before found changed, if it was the only one
	err := coordinator.UntilQuiet(ctx, func(p *coordinator.Pass) (bool, error) {
		if p.Number > maxFollowingPasses {
			return false, coordinator.ErrNeverQuiet
		}
		if p.Number == 1 { // also after a recursive delete
			mem.Close()
			f.held, singles = map[string]record.Record{}, seen{}
			for i, t := range set.Trees {
				trees[i] = followedTree{prefix: t.Prefix, seen: seen{}}
			}
		}
		before := f.held[restless]
		f.pass, f.changed, f.several = p, "", p.Number == 1
		err := f.read(ctx, singles, set.Keys)
		for i := 0; i < len(trees) && err == nil; i++ {
			err = f.readTree(ctx, &trees[i])
		}
		switch {
		case err != nil, f.several:
			restless = ""
			return false, err
		case f.changed == "":
			return true, nil
		case f.changed == restless:
			return true, f.hold(restless, before)
		}
		restless = f.changed
		return false, nil
	})
	return f.held, err
}

// A following is the state of one call of follow.
type following struct {
	from Follower
	mem  *limits.Account
	held map[string]record.Record // what each key held when it was last read

	pass    *coordinator.Pass
	changed string // a key that this pass has found changed
	several bool   // this pass has found more than one key changed
}

// seen has the versions of keys, tombstones included, as one tree or the single keys were last read. Trees may
// overlap, and each has to agree with its own last pass.
type seen map[string]coordinator.Entry

type followedTree struct {
	prefix string
	cursor *coordinator.Cursor // nil before the first pass
	seen   seen
}

func (f *following) readTree(ctx context.Context, t *followedTree) (err error) {
	opt := coordinator.FollowOptions{Values: true, Pass: f.pass,
		Cached: func(key string) coordinator.Entry {
			if e := t.seen[key]; !e.Deleted() {
				return e
			}
			return coordinator.Entry{}
		}}
	if t.cursor == nil {
		t.cursor, err = f.from.Scan(ctx, t.prefix, opt,
			func(keys []coordinator.Entry, _ string) (bool, error) { return true, f.take(ctx, t.seen, keys) })
		return err
	}
	keys, cursor, err := f.from.Changes(ctx, t.prefix, t.cursor, opt)
	if err != nil {
		return err
	}
	t.cursor = cursor
	return f.take(ctx, t.seen, keys)
}

// take notes those keys of a list that are new to s, and reads the values that didn't come along.
func (f *following) take(ctx context.Context, s seen, keys []coordinator.Entry) (err error) {
	var missing []string
	for _, e := range keys {
		old, known := s[e.Key]
		if e.Stored == old.Stored && e.Version == old.Version {
			continue
		}
		if !known {
			if err := f.mem.Grow(treeKeyBytes + 2*len(e.Key)); err != nil {
				return err
			}
		}
		switch {
		case e.Deleted():
			err = f.note(s, e.Key, record.Record{Key: e.Key, Version: e.Stored, Deleted: true})
		case e.Record != nil:
			err = f.note(s, e.Key, *e.Record)
		default:
			missing = append(missing, e.Key)
		}
		if err != nil {
			return err
		}
	}
	return f.read(ctx, s, missing)
}

// read reads some keys one by one, and notes them.
func (f *following) read(ctx context.Context, s seen, keys []string) error {
	return fetchEach(ctx, f.from, coordinator.ReadOptions{Pass: f.pass}, unread(keys),
		func(key string, rec record.Record) error { return f.note(s, key, rec) })
}

// note keeps a record that was read. A value that was only stored again is no change, but a new tombstone is:
// the key may have come and gone.
func (f *following) note(s seen, key string, rec record.Record) error {
	old, now := s[key], listmerge.EntryOf(key, &rec)
	if s[key] = now; now.Version != old.Version || (now.Deleted() && now.Stored != old.Stored) {
		f.changed, f.several = key, f.several || (f.changed != "" && f.changed != key)
	}
	return f.hold(key, rec)
}

// hold puts a record into the result, and charges its value in place of the one before.
func (f *following) hold(key string, rec record.Record) error {
	f.mem.Shrink(len(f.held[key].Value))
	f.held[key] = rec
	return f.mem.Grow(len(rec.Value))
}
