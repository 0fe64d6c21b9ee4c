package stream

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"ringkv/gateway/checkpoint"
	"ringkv/gateway/internal/folders"
	"ringkv/gateway/internal/guard"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
)

// This file has what ?mirror adds to a stream of snapshots: the holders of locks, and a line with a checkpoint.Source in
// the first batch and in each heartbeat. Only mirrors that do not know ?paged ask for it alone.

var mirrorLines = &folders.Format{Values: true, Stream: true, Quiet: true,
	Append: func(b []byte, _ string, listed *record.Record) []byte {
		return keyfile.AppendLineWithHolder(b, withPlainType(listed))
	}}

// refresh returns when the folder has had a read that is at most maxAge old. For a mirror, that read begins after the
// one of the checkpoints, so it has all writes that those vouch for.
func (s *stream) refresh(ctx context.Context, maxAge time.Duration) error {
	if s.forMirror {
		copies, err := s.readCopies(ctx)
		if err != nil {
			return err
		}
		s.unsentSource = &checkpoint.Source{Copies: copies}
		maxAge = 0
	}
	return s.follower.Refresh(ctx, maxAge)
}

// readCopies returns the parts of the folder that mirrors write to. It names no folder that the client may not read.
func (s *stream) readCopies(ctx context.Context) (copies []checkpoint.Copy, _ error) {
	if s.Checkpoints == nil {
		return nil, nil
	}
	all, err := s.Checkpoints(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range all {
		subfolder, isInside := strings.CutPrefix(c.Folder, s.folder)
		overlaps := isInside || c.Covers(s.folder)
		if c.Promoted || !overlaps {
			continue
		}
		part := checkpoint.Copy{Time: c.Time, Partial: c.Partial || c.Chain.Partial}
		if isInside {
			if _, err := s.client.Prefix(ctx, guard.Read, c.Folder); err == nil {
				part.Subfolder = subfolder
			} else if !guard.IsDenied(err) {
				return nil, err
			}
		}
		copies = append(copies, part)
	}
	return copies, nil
}

// writeSource writes what the last refresh has found, once. A client from which keys are hidden doesn't get that line,
// since it would reveal their size.
func (b *batch) writeSource() error {
	source := b.unsentSource
	b.unsentSource = nil
	if source == nil || b.copied.filtered {
		return nil
	}
	source.SizePercent = b.To.SizePercent()
	return json.NewEncoder(b.open()).Encode(map[string]*checkpoint.Source{"source": source})
}
