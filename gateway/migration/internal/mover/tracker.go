package mover

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/migration/internal/journal"
	"ringkv/hashring/base/poll"
)

// This file finds out which keys change in the old store while a mover copies them. Each direction has its own source:
//
//	an adoption   the journal, in which gateways enter their requests to Consul
//	a release     the nodes' change feeds, which name every record that is stored, whoever has sent it

const (
	// maxTracked bounds the names that a tracker holds. With more changes, a comparison of the whole folder is cheaper.
	maxTracked = 500_000
	// feedInterval has to be short, because a node reports only some thousand changes at a time.
	feedInterval    = 100 * time.Millisecond
	journalInterval = time.Second
)

// A spanSet is a set of keys and prefixes.
type spanSet map[ownership.Span]struct{}

func (s spanSet) add(spans ...ownership.Span) {
	for _, span := range spans {
		s[span] = struct{}{}
	}
}

// A changeSource names the keys that change in the old store. Its methods aren't called concurrently.
type changeSource interface {
	// poll calls changed for the keys that may have changed since the last call, also if it fails later. It returns the keys
	// that a write in flight may change at any time, without a further report. isFinal says that requests are waiting.
	poll(ctx context.Context, isFinal bool, changed func(...ownership.Span)) (open spanSet, err error)
}

// An untrackedError says that some changes may be unknown, so the whole folder has to be compared.
type untrackedError struct {
	cause string
	// isLasting says that tracking would fail again.
	isLasting bool
}

func (e *untrackedError) Error() string { return e.cause }

// A tracker polls a changeSource in the background, and collects the changed keys.
type tracker struct {
	source changeSource
	// stop ends the background polls, and waits for them.
	stop func()

	mu      sync.Mutex // held during a poll; guards the rest
	changed spanSet
	lost    *untrackedError
}

func newTracker() *tracker { return &tracker{changed: spanSet{}} }

// start begins the background polls.
func (t *tracker) start(ctx context.Context, source changeSource, interval time.Duration) {
	t.source = source
	t.stop = repeat(ctx, interval, func(ctx context.Context) {
		t.mu.Lock()
		defer t.mu.Unlock()
		_, _ = t.pollLocked(ctx, false) // take reports an error that lasts
	})
}

// repeat calls f in the background after each interval. stop ends that, and waits for f. It may be called again.
func repeat(ctx context.Context, interval time.Duration, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var calls sync.WaitGroup
	calls.Go(func() {
		for poll.Pause(ctx, interval); ctx.Err() == nil; poll.Pause(ctx, interval) {
			f(ctx)
		}
	})
	return func() {
		cancel()
		calls.Wait()
	}
}

func (t *tracker) addLocked(spans ...ownership.Span) {
	if t.lost != nil {
		return
	}
	t.changed.add(spans...)
	if len(t.changed) > maxTracked {
		t.changed, t.lost = nil, &untrackedError{cause: "clients change the keys faster than they are copied"}
	}
}

func (t *tracker) pollLocked(ctx context.Context, isFinal bool) (open spanSet, err error) {
	if t.lost == nil {
		open, err = t.source.poll(ctx, isFinal, t.addLocked)
	}
	if lost, ok := errors.AsType[*untrackedError](err); ok {
		t.lost = lost
	}
	if t.lost != nil {
		return nil, t.lost
	}
	return open, err
}

// take returns the keys that may have changed since its last call, including those of writes in flight. The error is an
// *untrackedError if changes may be missing from now on.
func (t *tracker) take(ctx context.Context, isFinal bool) (spanSet, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	open, err := t.pollLocked(ctx, isFinal)
	if err != nil {
		return nil, err
	}
	spans := t.changed
	t.changed = spanSet{}
	maps.Copy(spans, open)
	return spans, nil
}

// track starts a tracker, which reports all changes from its return on. The caller must stop it.
func (m *mover) track(ctx context.Context) (*tracker, error) {
	t := newTracker()
	if m.isAdoption() {
		t.start(ctx, &journalSource{m: m}, journalInterval)
		return t, nil
	}
	feeds, found := &feedSource{store: m.Store, folder: m.Folder}, 0
	m.progress.begin(phaseList, 0)
	var err error
	feeds.cursor, err = m.Store.Scan(ctx, m.Folder,
		// The pass that follows has these changes. They are read only so that the cursor keeps up.
		coordinator.FollowOptions{Changed: func([]coordinator.Entry) {}},
		func(keys []coordinator.Entry, _ string) (bool, error) {
			found += len(keys)
			m.progress.add(len(keys))
			return false, nil
		})
	if err != nil {
		return nil, explainLostCursor(err)
	}
	m.keysInRingkv = found
	t.start(ctx, feeds, feedInterval)
	return t, nil
}

// A feedSource is the changeSource of a release.
type feedSource struct {
	store  kv.Follower
	folder string
	cursor *coordinator.Cursor
}

func (f *feedSource) poll(ctx context.Context, _ bool, changed func(...ownership.Span)) (spanSet, error) {
	keys, next, err := f.store.Changes(ctx, f.folder, f.cursor, coordinator.FollowOptions{})
	if err != nil {
		return nil, explainLostCursor(err)
	}
	f.cursor = next
	for _, k := range keys {
		changed(ownership.Key(k.Key))
	}
	return nil, nil
}

func explainLostCursor(err error) error {
	if errors.Is(err, coordinator.ErrCursorLost) {
		return &untrackedError{cause: "the nodes can't name the changed keys, because of restarts, a rebalance or too many writes"}
	}
	return err
}

// A journalSource is the changeSource of an adoption.
type journalSource struct{ m *mover }

func (s *journalSource) poll(ctx context.Context, isFinal bool, changed func(...ownership.Span)) (spanSet, error) {
	open := spanSet{}
	err := s.m.Journal.Read(ctx, s.m.ID, func(entries []*journal.Entry) error {
		var ended []*journal.Entry
		for _, e := range entries {
			if e.IsOpen {
				open.add(e.Spans()...)
			} else {
				changed(e.Spans()...)
				ended = append(ended, e)
			}
		}
		if isFinal {
			return nil
		}
		return s.m.Journal.Discard(ctx, ended...)
	})
	if errors.Is(err, journal.ErrUnreadable) {
		return nil, &untrackedError{cause: err.Error(), isLasting: true}
	}
	return open, err
}
