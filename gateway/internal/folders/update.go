package folders

import (
	"context"
	"errors"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
)

const maxAllReads = 512 // values that all updates together read at a time

var errNoRoom = errors.New("the folder doesn't fit into the cache")

// An update makes the next snapshot of a folder.
type update struct {
	cache  *Cache
	spec   Spec
	opt    coordinator.FollowOptions
	next   *Snapshot // the result so far, which the caller takes over or releases
	cursor *coordinator.Cursor
	values *kv.Fetcher

	tombstones map[tombstone]bool // the ordered ones that passes have found
	unlocked   bool               // this pass has found a new one
}

func newUpdate(f *Folder, last *Snapshot, from func(node string) bool) *update {
	u := &update{cache: f.cache, spec: f.spec}
	if last == nil || last.Oversized {
		u.next = f.cache.newSnapshot()
	} else {
		u.next, u.cursor = last.retain(), f.cursor
	}
	u.opt.From, u.opt.Separator = from, f.spec.Separator
	u.opt.Cached = func(key string) coordinator.Entry { return u.next.lookUp(key) }
	u.opt.Deleted = u.noteDeleted
	u.values = kv.NewFetcher(u, coordinator.ReadOptions{From: from}, nil) // the cache is charged with them
	return u
}

// Get implements kv.Getter.
func (u *update) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	if err := u.cache.reading.Acquire(ctx, 1); err != nil {
		return record.Record{}, err
	}
	defer u.cache.reading.Release(1)
	return u.cache.store.Get(ctx, key, opt)
}

func (u *update) needsValues() bool { return u.spec.Format != nil && u.spec.Format.Values }

// run applies the changes since the cursor. If the nodes can't name them, it compares all keys.
// Lists with a separator have no change feed: their cost follows from their few names anyway.
func (u *update) run(ctx context.Context) error {
	if u.cursor == nil || u.spec.Separator != "" {
		return u.scan(ctx)
	}
	u.opt.Values = u.needsValues()
	keys, cursor, err := u.cache.store.Changes(ctx, u.spec.Prefix, u.cursor, u.opt)
	if errors.Is(err, coordinator.ErrCursorLost) {
		return u.scan(ctx)
	}
	if err != nil {
		return err
	}
	u.cache.updates.Inc()
	u.cursor = cursor
	var changes []coordinator.Entry
	for _, e := range keys {
		if old := u.next.lookUp(e.Key); old.Stored != e.Stored && !(old.Deleted() && e.Deleted()) {
			changes = append(changes, e)
		}
		u.noteDeleted(e)
	}
	return u.apply(ctx, changes)
}

// scan lists the folder and applies what differs. It asks for values only while most of them are
// needed, so a folder that has hardly changed costs its names.
func (u *update) scan(ctx context.Context) (err error) {
	u.cache.scans.Inc()
	u.opt.Values = u.needsValues() && u.next.Keys == 0
	after := ""
	u.cursor, err = u.cache.store.Scan(ctx, u.spec.Prefix, u.opt,
		func(keys []coordinator.Entry, upTo string) (values bool, err error) {
			changes := u.next.diff(keys, after, upTo)
			after = upTo
			return u.needsValues() && len(changes) > len(keys)/8, u.apply(ctx, changes)
		})
	return err
}

// diff returns the changes that turn the keys of s behind after, and up to upTo, into these keys.
func (s *Snapshot) diff(keys []coordinator.Entry, after, upTo string) (changes []coordinator.Entry) {
	for key, old := range s.between(after, upTo) {
		for len(keys) > 0 && keys[0].Key < key {
			changes, keys = append(changes, keys[0]), keys[1:]
		}
		if len(keys) == 0 || keys[0].Key != key {
			changes = append(changes, coordinator.Entry{Key: key})
			continue
		}
		if keys[0].Stored != old.stored {
			changes = append(changes, keys[0])
		}
		keys = keys[1:]
	}
	return append(changes, keys...)
}

// summarize reads only the Summary, of a folder that isn't cached.
func (u *update) summarize(ctx context.Context) (err error) {
	u.cache.scans.Inc()
	u.next.Release()
	u.next = u.cache.newSnapshot()
	u.next.Oversized, u.opt.Values, u.opt.Cached, u.opt.Deleted = true, false, nil, nil
	u.cursor, err = u.cache.store.Scan(ctx, u.spec.Prefix, u.opt,
		func(keys []coordinator.Entry, _ string) (bool, error) {
			for _, e := range keys {
				u.next.Keys, u.next.Hash = u.next.Keys+1, u.next.Hash+Hash(e.Key, e.Version)
			}
			return false, nil
		})
	return err
}

// apply applies sorted changes to u.next. Values that didn't come along are read in batches, and each
// batch enters the cache before the next one is read.
func (u *update) apply(ctx context.Context, changes []coordinator.Entry) error {
	var missing []coordinator.Listed
	for _, e := range changes {
		if u.needsValues() && !e.Deleted() && e.Record == nil {
			missing = append(missing, coordinator.Listed{Key: e.Key})
		}
	}
	for batch, err := range u.values.Batches(ctx, missing) {
		if err != nil {
			return err
		}
		n := 0
		for _, k := range batch {
			for changes[n].Key != k.Key {
				n++
			}
			changes[n] = entryOf(k.Key, k.Record)
			u.noteDeleted(changes[n])
		}
		if err := u.store(changes[:n+1]); err != nil {
			return err
		}
		changes = changes[n+1:]
	}
	return u.store(changes)
}

func entryOf(key string, rec *record.Record) coordinator.Entry {
	e := coordinator.Entry{Key: key, Record: rec, Stored: rec.Version, Ordered: rec.Ordered()}
	if rec.Exists() {
		e.Version = rec.Known()
	}
	return e
}

// store puts changes that have their values into u.next, and frees them.
func (u *update) store(changes []coordinator.Entry) error {
	if len(changes) == 0 {
		return nil
	}
	next := u.next.with(u.encode(changes))
	if next == nil {
		return errNoRoom
	}
	u.next.Release()
	if u.next = next; next.bytes > u.cache.maxBytes/2 {
		return errNoRoom
	}
	clear(changes)
	return nil
}

func (u *update) encode(changes []coordinator.Entry) []item {
	items, size := make([]item, len(changes)), 0
	for _, e := range changes {
		if size += len(e.Key) + 8; e.Record != nil {
			size += 160 + len(e.Record.Value)*4/3 // a guess that spares the buffer most of its growth
		}
	}
	b := make([]byte, 0, size)
	for i, e := range changes {
		items[i] = item{key: e.Key,
			entry: entry{version: e.Version, stored: e.Stored, hash: Hash(e.Key, e.Version),
				ordered: e.Ordered}}
		if u.spec.Format != nil && !e.Deleted() {
			name, _ := wire.Subfolder(e.Key, u.spec.Prefix, u.spec.Separator)
			start := len(b)
			b = u.spec.Format.Append(b, name, e.Record)
			items[i].encoded = b[start:]
		}
	}
	return items
}
