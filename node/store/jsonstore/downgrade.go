package jsonstore

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"ringkv/gateway/record"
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
	if err := s.checkNoTransactions(); err != nil {
		return err
	}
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
			err = disk.WriteFile(s.Disk(), seg.name(), text)
		}
		if err != nil {
			return fmt.Errorf("rewrite %s in format %d: %w", seg.name(), jsonl.Format, err)
		}
	}
	return nil
}

var errTransactions = errors.New("format 4 can't hold unfinished transactions")

// checkNoTransactions returns an error if a record is pending, or a decision isn't deleted. Without its
// lock, a pending record would undo one key of a transaction that has committed.
func (s *Store) checkNoTransactions() error {
	var marked []store.Listed
	err := s.List("", "", func(k store.Listed) bool {
		if k.Marked && !k.Damaged {
			marked = append(marked, k)
		}
		return true
	})
	unfinished := 0
	s.Read(marked, func(_ int, r record.Record, failed error) bool {
		if !r.Unfinished().IsZero() {
			unfinished++
		}
		if !errors.Is(failed, store.ErrCorrupt) { // the repair replaces a damaged record
			err = errors.Join(err, failed)
		}
		return err == nil
	})
	if err != nil || unfinished == 0 {
		return err
	}
	return fmt.Errorf("%w (pending records and decisions here: %d): start all nodes without -format, wait "+
		"until ringkv_replica_transaction_records is 0 on each, and try again", errTransactions, unfinished)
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
		case p.Lock == nil && !record.IsDecisionKey(p.Key):
			text = append(text, p.Raw...)
		default:
			if p.Lock = nil; record.IsDecisionKey(p.Key) { // releases without locks would show it in history
				p.Deleted, p.Value = true, nil
			}
			if text = p.AppendTo(text); !p.OK {
				jsonl.MarkDamaged(text)
			}
		}
	}
}
