package authz

import (
	"context"
	"time"

	"ringkv/gateway/core/cdc"
	"ringkv/hashring/base/limits"
)

// A Tail is a cdc.Reader that sends only keys that its client may read.
type Tail struct{ reader *cdc.Reader }

// Tail returns the Tail of a folder, for a client that has come as far as from.
func (s *Store) Tail(folder Prefix, from cdc.Position, sink cdc.Sink, mem *limits.Account) Tail {
	return Tail{cdc.NewReader(s.backend.Tail, cdc.Options{Folder: folder.name, From: from, Sink: sink, Memory: mem,
		Authorize: folder.FailingWith(cdc.ErrDenied).check})}
}

// Read is cdc.Reader.Read.
func (t Tail) Read(ctx context.Context) (cdc.Position, time.Time, error) { return t.reader.Read(ctx) }

// Close is cdc.Reader.Close.
func (t Tail) Close() { t.reader.Close() }

// NeedsPolling is cdc.Reader.NeedsPolling.
func (t Tail) NeedsPolling() bool { return t.reader.NeedsPolling() }

// Notify is watch.Watcher.Notify. It names no key.
func (s *Store) Notify(folder Prefix) (next func() <-chan struct{}, stop func()) {
	return s.backend.Streams.Notify(folder.name)
}
