package authz

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"

	"ringkv/gateway/core/cdc"
	"ringkv/gateway/core/planview"
	"ringkv/gateway/core/watch"
	"ringkv/hashring/protocol/record"
)

// Streams serves clients' streams of changes. It doesn't know who owns a key. It is safe for concurrent use.
type Streams struct {
	// Stored reads the keys as they are stored, without the planned records of With.
	Stored *Reader

	watcher *watch.Watcher
	tail    cdc.Source
	layers  planview.Layers
}

// maxRecentRecords is cdc.Source.Recent for all streams together. Each takes about 30 bytes.
const maxRecentRecords = 1 << 18

// NewStreams returns the Streams in front of watcher and tail. It sets tail.Recent.
func NewStreams(watcher *watch.Watcher, tail cdc.Source) *Streams {
	tail.Recent = semaphore.NewWeighted(maxRecentRecords)
	return &Streams{Stored: NewReader(tail.Store), watcher: watcher, tail: tail}
}

// With returns Streams for which AwaitDated and Follower.Advance show the planned records of rollouts.
func (s *Streams) With(layers planview.Layers) *Streams {
	shown := *s
	shown.layers = layers
	return &shown
}

// AwaitDated is Watcher.Await for a stream. It also returns when the read began.
func (s *Streams) AwaitDated(ctx context.Context, k Key, done func(record.Record) bool) (record.Record, time.Time, error) {
	if err := k.checkRead(); err != nil {
		return record.Record{}, time.Time{}, err
	}
	stored, began, err := s.watcher.DatedKey(ctx, k.name,
		func(stored record.Record) bool { return done(s.layers.Over(k.name, stored)) })
	if err != nil {
		return record.Record{}, time.Time{}, err
	}
	return s.layers.Over(k.name, stored), began, nil
}

// Margin is cdc.Source.Margin.
func (s *Streams) Margin() time.Duration { return s.tail.Margin }

// A Tail is a cdc.Reader that sends only keys that its client may read.
type Tail struct{ reader *cdc.Reader }

// Tail returns the Tail of a folder. It sets o.Folder and o.Authorize.
func (s *Streams) Tail(folder Prefix, o cdc.Options) Tail {
	o.Folder, o.Authorize = folder.name, folder.FailingWith(cdc.ErrDenied).check
	return Tail{cdc.NewReader(s.tail, o)}
}

// Read is cdc.Reader.Read.
func (t Tail) Read(ctx context.Context) (cdc.Position, time.Time, error) { return t.reader.Read(ctx) }

// Bookmark is cdc.Reader.Bookmark.
func (t Tail) Bookmark() string { return t.reader.Bookmark() }

// Close is cdc.Reader.Close.
func (t Tail) Close() { t.reader.Close() }

// NeedsPolling is cdc.Reader.NeedsPolling.
func (t Tail) NeedsPolling() bool { return t.reader.NeedsPolling() }

// Notify is watch.Watcher.Notify. It names no key.
func (s *Streams) Notify(folder Prefix) (next func() <-chan struct{}, stop func()) {
	return s.watcher.Notify(folder.name)
}
