package kv

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file has the Readers by which a response that doesn't come from the folder cache shows one moment. ReadOnce serves a
// short list of keys that are at rest, in one round trip. All others are read from AtSnapshot.

// maxListsAtOnce is the number of pages from which on a snapshot costs less than ReadOnce.
const maxListsAtOnce = 3

// ErrNeedsSnapshot says that a list is too long for ReadOnce, or that one of its keys may have changed meanwhile.
var ErrNeedsSnapshot = errors.New("the list needs a snapshot")

var errTooLongForUpgrade = &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true,
	Detail: "this list is too long while most nodes run " + wire.LastRelease + ": upgrade them, or ask a gateway of that release"}

// ReadOnce calls read, and returns ErrNeedsSnapshot unless all that it has read from its argument is of one moment. So read
// must send nothing, and must return the errors of its reads. readsValues says that it gets the values that pages lack.
func ReadOnce(from Reader, readsValues bool, read func(Reader) error) error {
	return read(&onceReader{from: from, pass: &coordinator.Pass{Number: 1, ReadsValues: readsValues}})
}

// An onceReader fails as soon as its reads may not be of one moment.
type onceReader struct {
	from  Reader
	pass  *coordinator.Pass
	lists int
}

// Get implements Getter.
func (r *onceReader) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	opt.Pass = r.pass
	rec, err := r.from.Get(ctx, key, opt)
	return rec, r.check(err)
}

// List implements Lister.
func (r *onceReader) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	if r.lists == maxListsAtOnce {
		return coordinator.Page{}, ErrNeedsSnapshot
	}
	r.lists++
	opt.Pass = r.pass
	page, err := r.from.List(ctx, prefix, after, limit, opt)
	return page, r.check(err)
}

func (r *onceReader) check(err error) error {
	if err == nil && !r.pass.IsQuiet() {
		return ErrNeedsSnapshot
	}
	return err
}

// A SnapshotReader shows the keys of a Tree as they were at one moment, however late it reads them. It must be closed.
type SnapshotReader struct {
	Reader
	snapshot *coordinator.Snapshot
	mem      *limits.Account
}

// AtSnapshot returns a SnapshotReader whose moment lies within the call. It takes over mem, also if it fails.
func AtSnapshot(ctx context.Context, from Reader, tree Tree, mem *limits.Account) (SnapshotReader, error) {
	r := SnapshotReader{snapshot: coordinator.NewSnapshot(tree.Prefix), mem: mem}
	r.Reader = nodesSnapshot{from, r.snapshot, mem}
	_, err := r.List(ctx, tree.Prefix, wire.Behind(tree.Prefix), 1, coordinator.ReadOptions{})
	if errors.Is(err, coordinator.ErrNoSnapshots) {
		r.snapshot.Close()
		r.Reader, err = readIntoMemory(ctx, from, tree, mem)
	}
	if err != nil {
		r.Close()
	}
	return r, err
}

// Close frees the snapshot.
func (r SnapshotReader) Close() {
	r.snapshot.Close()
	r.mem.Close()
}

// nodesSnapshot reads the snapshots that the nodes keep.
type nodesSnapshot struct {
	from     Reader
	snapshot *coordinator.Snapshot
	mem      *limits.Account
}

// Get implements Getter.
func (r nodesSnapshot) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	opt.Snapshot = r.snapshot
	rec, err := r.from.Get(ctx, key, opt)
	if r.isLarge(len(rec.Value)) { // the request may need all of the budget for it, and would wait for its own buffers
		r.snapshot.DropBuffers()
		r.mem.Close()
	}
	return rec, err
}

// isLarge reports whether so many bytes are more than an eighth of the memory budget.
func (r nodesSnapshot) isLarge(bytes int) bool { return r.mem.Cap(8*bytes) < 8*bytes }

// List implements Lister.
func (r nodesSnapshot) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	opt.Snapshot = r.snapshot
	page, err := r.from.List(ctx, prefix, after, limit, opt)
	r.mem.Close()
	// The buffers must leave room for the values, for which the same request may wait.
	if buffered := r.snapshot.Buffered(); r.isLarge(buffered) || r.mem.Grow(buffered) != nil {
		r.snapshot.DropBuffers()
	}
	return page, err
}

// readIntoMemory stands in for the nodes' snapshots during an upgrade.
func readIntoMemory(ctx context.Context, from Reader, tree Tree, mem *limits.Account) (Reader, error) {
	records, err := Snapshot(ctx, from, ReadSet{Trees: []Tree{tree}}, coordinator.ReadOptions{}, mem)
	if errors.Is(err, ErrTooLarge) {
		return nil, errTooLongForUpgrade
	}
	maps.DeleteFunc(records, func(_ string, rec record.Record) bool { return !rec.Exists() })
	return memorySnapshot{records, slices.Sorted(maps.Keys(records))}, err
}

type memorySnapshot struct {
	records map[string]record.Record
	keys    []string // sorted
}

// Get implements Getter.
func (m memorySnapshot) Get(_ context.Context, key string, _ coordinator.ReadOptions) (record.Record, error) {
	return m.records[key], nil
}

// List implements Lister. Like a point-in-time read, it ignores the separator.
func (m memorySnapshot) List(_ context.Context, prefix, after string, limit int, _ coordinator.ReadOptions) (
	page coordinator.Page, _ error,
) {
	first, _ := slices.BinarySearch(m.keys, max(prefix, after+"\x00"))
	for _, key := range m.keys[first:] {
		if !strings.HasPrefix(key, prefix) {
			break
		}
		if len(page.Keys) == limit {
			page.Next = page.Keys[limit-1].Key
			break
		}
		page.Keys = append(page.Keys, coordinator.Listed{Key: key, Version: m.records[key].Known()})
	}
	return page, nil
}
