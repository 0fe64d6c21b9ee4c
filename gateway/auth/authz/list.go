package authz

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// A List has keys that a scan has found and authorized, in order. Some may have their values. Like a slice, a List
// shares its memory with those that its methods return.
type List struct {
	keys     []coordinator.Listed
	writable bool
}

// ListOf returns a List of keys that a request has named, for reading. It fails if one of them is denied.
func ListOf(keys []Key) (List, error) {
	l := List{keys: make([]coordinator.Listed, len(keys))}
	for i, k := range keys {
		if err := k.checkRead(); err != nil {
			return List{}, err
		}
		l.keys[i].Key = k.name
	}
	return l, nil
}

// Len returns the number of keys.
func (l List) Len() int { return len(l.keys) }

// Name returns the name of key i.
func (l List) Name(i int) string { return l.keys[i].Key }

// Key returns key i.
func (l List) Key(i int) Key { return Key{name: l.keys[i].Key, writable: l.writable} }

// Record returns the record of key i, or nil if it has yet to be fetched.
func (l List) Record(i int) *record.Record { return l.keys[i].Record }

// Size is kv.SizeOf.
func (l List) Size() (names, records int) { return kv.SizeOf(l.keys) }

// First returns the first n keys.
func (l List) First(n int) List { return List{l.keys[:n], l.writable} }

// Append returns the keys of both lists, for reading.
func (l List) Append(more List) List { return List{keys: append(l.keys, more.keys...)} }

// DeleteFunc removes the keys whose names satisfy del, as slices.DeleteFunc does.
func (l List) DeleteFunc(del func(name string) bool) List {
	return List{slices.DeleteFunc(l.keys, func(k coordinator.Listed) bool { return del(k.Key) }), l.writable}
}

// DropValues frees all records, so that a Fetcher reads them again.
func (l List) DropValues() {
	for i := range l.keys {
		l.keys[i].Record = nil
	}
}

// FetchOptions set the fields of a kv.Fetcher that have these names. Zero keeps the default.
type FetchOptions struct {
	Copies, Most int
	Shed         func()
	// IsLost, if it is set, selects the errors of single values that don't end the fetch. Batches yields a record for
	// such a key, which Lost recognizes.
	IsLost func(error) bool
}

// lostType marks the stand-in for a value that can't be read. No stored tombstone has a type.
const lostType = "lost"

// Lost reports whether a record stands in for a value that FetchOptions.IsLost has selected.
func Lost(rec *record.Record) bool { return rec.Deleted && rec.Type == lostType }

// A Fetcher is a kv.Fetcher for Lists.
type Fetcher struct{ fetcher *kv.Fetcher }

// NewFetcher returns a Fetcher that charges mem with the values that it reads.
func (r *Reader) NewFetcher(mem *limits.Account, o FetchOptions) Fetcher {
	f := kv.NewFetcher(r.from, ReadOptions{}, mem)
	f.Copies, f.Most, f.Shed = cmp.Or(o.Copies, f.Copies), cmp.Or(o.Most, f.Most), o.Shed
	if get := f.Get; o.IsLost != nil {
		f.Get = func(ctx context.Context, key string) (record.Record, error) {
			rec, err := get(ctx, key)
			if err != nil && o.IsLost(err) {
				return record.Record{Key: key, Deleted: true, Type: lostType}, nil
			}
			return rec, err
		}
	}
	return Fetcher{f}
}

// Batches yields the keys in runs, each key with its record, which may be a tombstone by now. It clears l.
func (f Fetcher) Batches(ctx context.Context, l List) iter.Seq2[[]coordinator.Listed, error] {
	return f.fetcher.Batches(ctx, l.keys)
}

// Fill gives each key of l its record. It calls keep with the size of each that it has read, and stops at its error.
func (f Fetcher) Fill(ctx context.Context, l List, keep func(bytes int) error) error {
	var missing []coordinator.Listed
	var places []int
	for i, k := range l.keys {
		if k.Record == nil {
			missing, places = append(missing, k), append(places, i)
		}
	}
	for batch, err := range f.fetcher.Batches(ctx, missing) {
		if err != nil {
			return err
		}
		_, bytes := kv.SizeOf(batch)
		if err := keep(bytes); err != nil {
			return err
		}
		for i, k := range batch {
			l.keys[places[i]].Record = k.Record
		}
		places = places[len(batch):]
	}
	return nil
}

// Records yields the records of those keys that still have a value. It clears l.
func (f Fetcher) Records(ctx context.Context, l List) iter.Seq2[*record.Record, error] {
	return f.fetcher.Records(ctx, l.keys)
}
