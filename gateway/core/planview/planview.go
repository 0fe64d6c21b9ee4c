// Package planview reads keys as they will be once a planned change is committed. It lies behind package authz, so a
// planned key is authorized like a stored one. It knows nothing of machines or leases: see package canary.
//
// A planned record shows only while its key has the version that the plan replaces. So an ordinary write wins, and
// the commit of the plan takes the overlay's place without a gap. Start reading at Store.Get.
package planview

import (
	"context"
	"iter"
	"slices"
	"strings"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/foldercache"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/watch"
	"ringkv/hashring/protocol/record"
)

// A Change is one planned record.
type Change struct {
	Replaces record.Version `json:"replaces,omitzero"` // zero for a key without a value
	Key      string         `json:"key"`
	Value    []byte         `json:"value,omitzero"`
	Type     []byte         `json:"type,omitempty"` // bytes, because JSON would change one that isn't valid UTF-8
	Flags    uint64         `json:"flags,omitzero"`
	Created  uint64         `json:"created,omitzero"` // that of the record which it replaces
	Deleted  bool           `json:"deleted,omitzero"`
}

// A Layer is the changes of one plan.
type Layer struct {
	version record.Version
	changes []Change
}

// NewLayer returns a Layer of changes that are sorted by key. Clients see their values with version, which is unique.
func NewLayer(version record.Version, changes []Change) Layer { return Layer{version, changes} }

// Layers change separate folders, and are in the order of those folders.
type Layers []Layer

// below yields each planned record with a prefix in the order of the keys, after the version that it replaces.
func (ls Layers) below(prefix string) iter.Seq2[record.Version, record.Record] {
	return func(yield func(record.Version, record.Record) bool) {
		for _, l := range ls {
			i, _ := slices.BinarySearchFunc(l.changes, prefix, func(c Change, key string) int {
				return strings.Compare(c.Key, key)
			})
			for ; i < len(l.changes) && strings.HasPrefix(l.changes[i].Key, prefix); i++ {
				c := l.changes[i]
				planned := record.Record{Key: c.Key, Version: l.version, Value: c.Value, Type: string(c.Type),
					Flags: c.Flags, Deleted: c.Deleted}
				if replaced := (record.Record{Version: c.Replaces, Created: c.Created}); replaced.Exists() {
					planned.Created = planned.CreatedAfter(replaced.CreateIndex())
				}
				if !yield(c.Replaces, planned) {
					return
				}
			}
		}
	}
}

// Over returns what shows of a key that holds stored.
func (ls Layers) Over(key string, stored record.Record) record.Record {
	var version record.Version
	if stored.Exists() {
		version = stored.Known()
	}
	for replaces, planned := range ls.below(key) {
		if planned.Key == key && replaces == version {
			return planned
		}
	}
	return stored
}

// VariantOf returns what shows of a cached folder, or nil if the cache has no room. The caller releases both.
func (ls Layers) VariantOf(stored *foldercache.Snapshot, spec foldercache.Spec) *foldercache.Snapshot {
	name := ""
	for _, l := range ls {
		name += l.version.String()
	}
	return stored.Variant(name, ls.below(spec.Prefix), spec.Format)
}

// A Store has the methods for reading of *coordinator.Coordinator, which documents them.
type Store struct {
	Layers Layers
	Stored kv.Reader
}

// Get implements kv.Getter.
func (s Store) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	stored, err := s.Stored.Get(ctx, key, opt)
	if err != nil {
		return record.Record{}, err
	}
	return s.Layers.Over(key, stored), nil
}

// List implements kv.Lister. A page may exceed limit by the keys that a plan creates.
func (s Store) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	opt.Separator = "" // a plan may delete the first key of a subfolder
	page, err := s.Stored.List(ctx, prefix, after, limit, opt)
	if err != nil {
		return coordinator.Page{}, err
	}
	for replaces, planned := range s.Layers.below(prefix) {
		i, found := slices.BinarySearchFunc(page.Keys, planned.Key, func(l coordinator.Listed, key string) int {
			return strings.Compare(l.Key, key)
		})
		listed := coordinator.Listed{Key: planned.Key, Version: planned.Version}
		if opt.Values {
			listed.Record = &planned
		}
		switch {
		case planned.Key <= after || (page.Next != "" && planned.Key > page.Next): // the key is on another page
		case found && page.Keys[i].Version != replaces, !found && !replaces.IsZero(): // it was written since the plan
		case found && planned.Deleted:
			page.Keys = slices.Delete(page.Keys, i, i+1)
		case found:
			page.Keys[i] = listed
		case !planned.Deleted:
			page.Keys = slices.Insert(page.Keys, i, listed)
		}
	}
	return page, nil
}

// A Watcher has the methods of *watch.Watcher, which documents them. It takes no foldercache.Spec with a Separator.
type Watcher struct {
	Store  Store
	Stored *watch.Watcher
}

// Key waits for a change of what shows of a key.
func (w Watcher) Key(ctx context.Context, key string, done func(record.Record) bool) (record.Record, error) {
	stored, err := w.Stored.Key(ctx, key, func(r record.Record) bool { return done(w.Store.Layers.Over(key, r)) })
	if err != nil {
		return record.Record{}, err
	}
	return w.Store.Layers.Over(key, stored), nil
}

// List is Folder without the keys.
func (w Watcher) List(ctx context.Context, prefix string, done func(watch.Summary) bool) (watch.Summary, error) {
	shown, err := w.Folder(ctx, foldercache.Spec{Prefix: prefix}, done)
	if err != nil {
		return watch.Summary{}, err
	}
	defer shown.Release()
	return watch.Summary(shown.Summary), nil
}

// Folder waits for a change of what shows of a folder.
func (w Watcher) Folder(ctx context.Context, spec foldercache.Spec, done func(watch.Summary) bool) (
	*foldercache.Snapshot, error,
) {
	for seen := (watch.Summary{Keys: -1}); ; {
		stored, err := w.Stored.Folder(ctx, spec, func(s watch.Summary) bool { return s != seen })
		if err != nil {
			return nil, err
		}
		waitIsOver := watch.Summary(stored.Summary) == seen
		seen = watch.Summary(stored.Summary)
		shown := w.variantOf(stored, spec)
		if shown == nil {
			if shown, err = w.summarize(context.WithoutCancel(ctx), spec.Prefix); err != nil {
				return nil, err
			}
		}
		if waitIsOver || done(watch.Summary(shown.Summary)) {
			return shown, nil
		}
		shown.Release()
	}
}

// Cached returns what shows of a cached folder, or nil.
func (w Watcher) Cached(ctx context.Context, spec foldercache.Spec) (*foldercache.Snapshot, error) {
	stored, err := w.Stored.Cached(ctx, spec)
	return w.variantOf(stored, spec), err
}

// variantOf releases stored, which may be nil, and returns what shows of it. That is nil if the cache has no room.
func (w Watcher) variantOf(stored *foldercache.Snapshot, spec foldercache.Spec) *foldercache.Snapshot {
	if stored == nil {
		return nil
	}
	defer stored.Release()
	return w.Store.Layers.VariantOf(stored, spec)
}

// summarize lists a folder that doesn't fit into the cache.
func (w Watcher) summarize(ctx context.Context, prefix string) (*foldercache.Snapshot, error) {
	var sum watch.Summary
	for page, err := range (&kv.Scanner{From: w.Store, Prefix: prefix}).Pages(ctx) {
		if err != nil {
			return nil, err
		}
		for _, k := range page.Keys {
			sum.Add(k.Key, k.Version)
		}
	}
	return &foldercache.Snapshot{Summary: foldercache.Summary(sum), Oversized: true}, nil
}
