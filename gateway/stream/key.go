package stream

import (
	"context"
	"strings"
	"time"

	"ringkv/gateway/internal/folders"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/record"
)

// This file is the stream of one key. It waits as a blocking query of that key does, so writes to other keys cost
// it nothing. Its client has a copy of one key or none, and each read of a key is a snapshot.

// isKey reports whether the stream is of one key.
func (s *stream) isKey() bool { return s.folder != "" && !strings.HasSuffix(s.folder, "/") }

// runKey is run for one key.
func (s *stream) runKey(ctx context.Context, _ func(error)) error {
	hasChanged := func(rec record.Record) bool { return digestOf(rec) != s.copied.digest }
	// The first read doesn't wait. Each read begins after the one before has ended, so the key never goes back.
	for wait := time.Duration(0); ; wait = s.heartbeat {
		waiting, cancel := context.WithTimeout(ctx, wait)
		rec, began, err := s.store.AwaitDated(waiting, s.key, hasChanged)
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			return err
		}
		if err := s.sendKey(ctx, rec, began, wait == 0); err != nil || s.once {
			return err
		}
	}
}

// digestOf returns the digest of a copy that has only this record's key.
func digestOf(rec record.Record) uint64 {
	if !rec.Exists() {
		return 0
	}
	return folders.Digest(rec.Key, rec.Known(), rec.Expires)
}

// sendKey sends the batch that brings the client to rec, whose read began at that time.
func (s *stream) sendKey(ctx context.Context, rec record.Record, began time.Time, isFirst bool) error {
	if err := s.authorize(ctx); err != nil {
		return err
	}
	if err := s.checkSource(ctx); err != nil {
		return err
	}
	mem := s.router.Values().OpenFor(ctx)
	defer mem.Close()
	b := batches.Get().(*batch)
	*b = batch{stream: s, Step: guard.Step{Began: began, Quiet: true}}
	defer b.free()
	digest, index := digestOf(rec), uint64(1) // 1 is the index of a missing key in Consul's API
	if rec.Exists() {
		index = rec.Known().Index()
	}
	err := b.send(ctx, func(b *batch, _ context.Context) error {
		isKnown := digest == s.copied.digest
		if isFirst {
			isKnown = s.cursor.format == cursorFormat && s.cursor.digest == digest
		}
		s.copied = contents{}
		s.copied.replace(0, digest)
		if b.open(); isKnown {
			return nil
		}
		if err := mem.Grow(mem.Cap(2 * len(rec.Value))); err != nil { // the value, and its line
			return err
		}
		var line []byte
		switch {
		case isFirst: // the cursor may be that of other keys
			line = []byte(resetLine)
		case !rec.Exists():
			return b.writeKey(s.folder, nil)
		}
		if rec.Exists() {
			line = appendLine(line, "", &rec)
		}
		return b.write(line)
	})
	if err == nil {
		s.noteSent(index)
	}
	return err
}
