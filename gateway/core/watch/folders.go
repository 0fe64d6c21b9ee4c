package watch

import (
	"context"
	"errors"

	"ringkv/gateway/core/foldercache"
)

// List is Key for all keys that begin with prefix.
func (w *Watcher) List(ctx context.Context, prefix string, done func(Summary) bool) (
	Summary, error,
) {
	s, err := w.Folder(ctx, foldercache.Spec{Prefix: prefix}, done)
	if err != nil {
		return Summary{}, err
	}
	defer s.Release()
	return Summary(s.Summary), nil
}

// Folder is List for callers that want the keys, too. The caller releases the snapshot.
func (w *Watcher) Folder(ctx context.Context, spec foldercache.Spec, done func(Summary) bool) (
	*foldercache.Snapshot, error,
) {
	s, err := w.awaitFolder(ctx, spec, done)
	if refusal := w.opt.Admit(ctx); refusal != nil {
		s.Release()
		return nil, refusal
	}
	return s, err
}

func (w *Watcher) awaitFolder(ctx context.Context, spec foldercache.Spec, done func(Summary) bool) (
	*foldercache.Snapshot, error,
) {
	f := w.cache.Open(spec)
	defer f.Close()
	f.NoteClient(ctx)
	called := f.Now()
	defer w.Keep(spec)()
	for ctx.Err() == nil && w.ctx.Err() == nil {
		last, known, changed := f.Peek()
		if known && done(Summary(last)) { // the client may know something newer than last
			s, err := f.Read(ctx, called)
			fails := err != nil && ctx.Err() == nil
			if fails || (err == nil && done(Summary(s.Summary))) {
				return s, err
			}
			s.Release()
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-w.ctx.Done():
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) { // "no change" needs a quorum, too
		called = f.Now()
	} else if last, known, _ := f.Peek(); known && !done(Summary(last)) {
		return f.Read(context.WithoutCancel(ctx), 0) // the client is gone, or gets what it already has
	}
	return f.Read(context.WithoutCancel(ctx), called)
}

// Keep has a folder read after each change, until stop is called.
func (w *Watcher) Keep(spec foldercache.Spec) (stop func()) {
	t := w.join(target{Spec: spec, folder: true})
	return func() { w.leave(t) }
}

// Notify is for a caller that reads a folder's changes itself, and needs no cache. The channel that next returns is closed
// when a node has reported a change since, or may have failed to. That lasts until stop is called.
func (w *Watcher) Notify(prefix string) (next func() <-chan struct{}, stop func()) {
	t := w.join(target{Prefix: prefix, folder: true, isUnread: true})
	return func() <-chan struct{} { return t.last.Load().next }, func() { w.leave(t) }
}

// Follow is foldercache.Cache.Follow. The Follower hears of changes only while somebody has called Keep.
func (w *Watcher) Follow(spec foldercache.Spec, evicted func()) *foldercache.Follower {
	return w.cache.Follow(spec, evicted)
}

// Cached returns the present contents of a folder that is watched or was listed lately. It asks the
// nodes only what has changed. For other folders it returns nil, and the caller lists them itself.
// The caller releases the snapshot.
func (w *Watcher) Cached(ctx context.Context, spec foldercache.Spec) (*foldercache.Snapshot, error) {
	f := w.cache.OpenRepeated(spec)
	if f == nil {
		return nil, nil
	}
	defer f.Close()
	return f.ReadKeys(ctx)
}
