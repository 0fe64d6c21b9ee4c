package guard

import (
	"context"
	"time"

	"ringkv/gateway/internal/tail"
	"ringkv/gateway/limits"
)

// A Tail is a tail.Reader that sends only keys that its client may read.
type Tail struct{ reader *tail.Reader }

// Tail returns the Tail of a folder, for a client that has come as far as from.
func (s *Store) Tail(folder Prefix, from tail.Position, sink tail.Sink, mem *limits.Account) Tail {
	return Tail{tail.NewReader(s.backend.Tail, tail.Options{Folder: folder.name, From: from, Sink: sink, Memory: mem,
		Authorize: folder.FailingWith(tail.ErrDenied).check})}
}

// Read is tail.Reader.Read.
func (t Tail) Read(ctx context.Context) (tail.Position, time.Time, error) { return t.reader.Read(ctx) }

// Close is tail.Reader.Close.
func (t Tail) Close() { t.reader.Close() }

// NeedsPolling is tail.Reader.NeedsPolling.
func (t Tail) NeedsPolling() bool { return t.reader.NeedsPolling() }

// Notify is watch.Watcher.Notify. It names no key.
func (s *Store) Notify(folder Prefix) (next func() <-chan struct{}, stop func()) {
	return s.backend.Streams.Notify(folder.name)
}
