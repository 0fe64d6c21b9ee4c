package jsonstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/keydir"
)

// A snapshot implements store.Snapshot. The index keeps its entries, and retired.go the files that they point to.
type snapshot struct {
	s     *Store
	index *keydir.Snapshot
}

var errEndedByClose = fmt.Errorf("%w: %w", store.ErrSnapshotEnded, store.ErrClosed)

// Snapshot implements store.Store.
func (s *Store) Snapshot(prefix string) (store.Snapshot, error) {
	s.index.BuildOrder(context.Background())
	n := &snapshot{s: s, index: s.index.Snapshot(prefix)}
	if s.closed.Load() { // checked last, since Close only ends the snapshots that are open by then
		n.Close()
		return nil, store.ErrClosed
	}
	return n, nil
}

func (n *snapshot) List(prefix, after string, slots *asof.Slots, fn func(store.Listed) bool) error {
	return n.index.List(prefix, after, slots, fn)
}

func (n *snapshot) Unsettled(fn func(store.Listed) bool) error { return n.index.Unsettled(fn) }

func (n *snapshot) Digest(slot int) uint64 { return n.index.Digest(slot) }

func (n *snapshot) Close() {
	n.index.Close()
	n.s.closeRetired()
}

func (n *snapshot) Read(keys []store.Listed, fn func(i int, r record.Record, err error) bool) {
	r := &reading{Store: n.s, mode: mayWait, keys: keys, snapshot: n}
	r.fn = func(i int, rec record.Record, err error) bool {
		if ended := n.index.Err(); ended != nil { // the value may have been erased
			return fn(i, record.Record{}, ended)
		}
		return fn(i, rec, err)
	}
	r.run()
}

// get reads the snapshot's record of a key from where it lies now.
func (n *snapshot) get(key string) (record.Record, error) {
	var last keydir.Location
	for {
		k, err := n.index.Find(key)
		if err != nil {
			return record.Record{}, err
		}
		if k.Damaged {
			return record.Record{}, fmt.Errorf("%w: %q", store.ErrCorrupt, key)
		}
		at := locationOf(&k)
		rec, err := n.s.readRecord(key, k.Version, at, n.s.readLine)
		if !errors.Is(err, fs.ErrClosed) || at == last {
			return rec, err
		}
		last = at // compaction has moved it meanwhile: look again
	}
}
