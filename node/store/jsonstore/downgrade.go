package jsonstore

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// downgrade turns an upgraded store into one of jsonl.Format, for Options.NoLocks. Only Open calls it,
// and has to start over, since the index is outdated afterwards.
//
// Each segment is replaced atomically by one with the same lines, so a crash loses nothing. The active
// segment comes last: while any file of jsonl.LocksFormat is left, the store counts as upgraded.
func (s *Store) downgrade() error {
	s.log.Warn("rewriting the data in format 4: all locks are dropped, and so is history up to the " +
		"last retained file of format 5")
	if err := s.archive.RemoveAbove(jsonl.Format); err != nil {
		return fmt.Errorf("remove history of format %d: %w", jsonl.LocksFormat, err)
	}
	if s.active.lines > 0 { // or, without its hint, damage in its last batch would pass for a torn write
		if err := s.rotateLocked(s.format()); err != nil {
			return err
		}
	}
	for _, seg := range s.segments.list() {
		if seg.format == jsonl.Format {
			continue
		}
		text, err := withoutLocks(seg)
		if err == nil {
			err = disk.WriteFile(s.disk, seg.name(), text)
		}
		if err != nil {
			return fmt.Errorf("rewrite %s in format %d: %w", seg.name(), jsonl.Format, err)
		}
	}
	return nil
}

// withoutLocks returns the contents of a segment in jsonl.Format. They have a new ID, since lines
// have moved: the segment's hint and version index no longer apply.
func withoutLocks(seg *segment) ([]byte, error) {
	text := make([]byte, 0, seg.size.Load())
	for in := jsonl.NewReader(seg.file, 0, seg.size.Load()); ; {
		p, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			return text, nil
		case err != nil:
			return nil, err
		case p.Off == 0:
			var h jsonl.Header
			if err := json.Unmarshal(p.Raw, &h); err != nil {
				return nil, err
			}
			h.Format, h.ID = jsonl.Format, newFileID()
			text = append(text, jsonl.EncodeMeta(h)...)
		case p.Kind == jsonl.KindForeign:
			return nil, jsonl.ForeignError(seg.name(), p.End())
		case !p.HeadOK || !p.OK && p.Kind != jsonl.KindRecord: // only the hint lets such a file open
			return nil, fmt.Errorf("%w, at byte %d: start the node without -format, and try again when "+
				"compaction has replaced the file%s", store.ErrCorrupt, p.Off, orMoveAway)
		case p.Lock == nil:
			text = append(text, p.Raw...)
		default:
			p.Lock = nil
			if text = p.AppendTo(text); !p.OK {
				jsonl.MarkDamaged(text)
			}
		}
	}
}
