package authz

import (
	"context"
	"iter"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/foldercache"
	"ringkv/gateway/core/watch"
	"ringkv/hashring/protocol/wire"
)

// This file guards the folder cache. All clients share its snapshots, so each is filtered when a client reads it.

// A Folder is a snapshot of the folder cache, whose keys only a Client can get at. It must be released. The zero Folder
// stands for one that the cache lacks.
type Folder struct{ snapshot *foldercache.Snapshot }

func folderOf(s *foldercache.Snapshot, err error) (Folder, error) { return Folder{s}, err }

// AwaitFolder is watch.Watcher.Folder.
func (w *Watcher) AwaitFolder(ctx context.Context, spec foldercache.Spec, done func(watch.Summary) bool) (Folder, error) {
	return folderOf(w.cache.Folder(ctx, spec, done))
}

// CachedFolder is watch.Watcher.Cached.
func (w *Watcher) CachedFolder(ctx context.Context, spec foldercache.Spec) (Folder, error) {
	return folderOf(w.cache.Cached(ctx, spec))
}

// Release ends the use of f, which may be zero.
func (f Folder) Release() { f.snapshot.Release() }

// Exists reports whether f isn't zero.
func (f Folder) Exists() bool { return f.snapshot != nil }

// HasKeys reports whether the cache has the folder's keys, and not only their Summary.
func (f Folder) HasKeys() bool { return f.Exists() && !f.snapshot.Oversized }

// Summary sums up all keys, as Page.Summary does.
func (f Folder) Summary() watch.Summary { return watch.Summary(f.snapshot.Summary) }

// Scan returns a Scanner of the folder's names, for a Folder that HasKeys.
func (f Folder) Scan(c Client, names Range) *Scanner { return newScanner(c, snapshotLister(f), names) }

type snapshotLister Folder

// List implements kv.Lister.
func (l snapshotLister) List(_ context.Context, _, after string, limit int, _ ReadOptions) (coordinator.Page, error) {
	return l.snapshot.Page(after, limit), nil
}

// Find returns the encoding and the digest of a key. They are nil and 0 if the folder lacks the key, or it is denied.
func (f Folder) Find(k Key) (encoded []byte, digest uint64) {
	if found := f.snapshot.Find(k.name); !k.Denied() && found.Exists() {
		return found.Chunk.At(found.Index), found.Digest()
	}
	return nil, 0
}

// A Visible is the part of a Folder that one client may read. It is valid until the Folder is released.
type Visible struct {
	Keys   int
	Bytes  int    // the size of the keys' encodings
	Digest uint64 // see foldercache.Snapshot

	Filtered       bool // the folder has other keys
	HidesSubfolder bool // one of those stands for a subfolder of the Range

	chunks []*foldercache.Chunk
	may    []consulacl.Verdicts // the verdicts on the keys of each chunk; nil unless Filtered
}

// Visible finds out which keys a client may read now.
func (f Folder) Visible(ctx context.Context, c Client, names Range) (Visible, error) {
	s := f.snapshot
	v := Visible{Keys: s.Keys, Digest: s.Digest, chunks: s.Chunks}
	for n, chunk := range s.Chunks {
		may, err := c.whichOf(ctx, chunk)
		if err != nil {
			return Visible{}, err
		}
		v.Bytes += len(chunk.Encoded)
		for i, allowed := range may {
			if allowed {
				continue
			} else if !v.Filtered {
				v.Filtered, v.may = true, make([]consulacl.Verdicts, len(s.Chunks))
			}
			_, nested := wire.Subfolder(chunk.Keys[i], names.Prefix, names.Separator)
			v.may[n], v.HidesSubfolder = may, v.HidesSubfolder || nested
			v.Keys, v.Bytes = v.Keys-1, v.Bytes-len(chunk.At(i))
			v.Digest -= foldercache.Key{Chunk: chunk, Index: i}.Digest()
		}
	}
	return v, nil
}

// whichOf says which keys of a chunk the client may read. The cache has only what lists return, so an unrestricted
// client may read all, and its streams are spared a look at each name.
func (c Client) whichOf(ctx context.Context, chunk *foldercache.Chunk) (consulacl.Verdicts, error) {
	if c.Unrestricted() {
		return nil, nil
	}
	return c.whichUnder(ctx, Read, commonPrefix(chunk.Keys), chunk.Keys)
}

// All yields the name and the encoding of each key.
func (v Visible) All() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for n, chunk := range v.chunks {
			for i, name := range chunk.Keys {
				if (v.may == nil || v.may[n].Has(i)) && !yield(name, chunk.At(i)) {
					return
				}
			}
		}
	}
}

// Encoded yields the encodings of all keys, in pieces that are as long as the cache allows.
func (v Visible) Encoded() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for n, chunk := range v.chunks {
			if v.may == nil || v.may[n] == nil {
				if !yield(chunk.Encoded) {
					return
				}
				continue
			}
			for i, allowed := range v.may[n] {
				if allowed && !yield(chunk.At(i)) {
					return
				}
			}
		}
	}
}
