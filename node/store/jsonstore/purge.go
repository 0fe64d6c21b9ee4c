package jsonstore

import (
	"context"
	"errors"
	"slices"

	"ringkv/hashring"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/retention"
	"ringkv/node/store/jsonstore/internal/versionindex"
)

// Purging takes void lines out of the retained files, before history gives up anything that a read can use. While
// there is room, such lines just expire with their files, which spares each rebalance a copy of all history.

// A file is rewritten if one part in leastVoid of it is void.
const leastVoid = 32

// purge rewrites or deletes files with void lines while history is near its limit. It begins with the newest, whose
// room would come back last. The caller holds maintenance.
func (s *Store) purge(ctx context.Context) error {
	if !s.historyIsNearLimit() {
		return nil
	}
	revision := s.validityRevision()
	files := s.retainedSources()
	examined := make(map[string]purgeMark, len(files))
	for _, src := range files {
		examined[src.ident] = s.purged[src.ident]
	}
	s.purged = examined
	var errs []error
	for _, src := range slices.Backward(files) {
		if examined[src.ident].revision == revision || !s.mayHaveVoidLines(src) {
			continue
		}
		if !s.shouldPurge(ctx) {
			break
		}
		mark := purgeMark{revision, s.countVoidSlots(src)}
		var err error
		if mark.voidSlots != examined[src.ident].voidSlots {
			err = s.purgeFile(ctx, src)
		}
		if errors.Is(err, errMoved) { // its version index may have been unusable
			err = s.purgeFile(ctx, src)
		}
		filesChanged := errors.Is(err, errMoved) || errors.Is(err, retention.ErrEvicted)
		if !filesChanged && !disk.IsFull(err) && ctx.Err() == nil {
			examined[src.ident] = mark
		}
		if !filesChanged {
			errs = append(errs, err)
		}
		if disk.IsFull(err) {
			break
		}
	}
	return errors.Join(errs...)
}

// A purgeMark says how things stood when a file was last searched for void lines.
type purgeMark struct {
	revision  validityRevision
	voidSlots int
}

// shouldPurge reports whether to go on purging. Compaction that is far behind comes first, unless files would be
// evicted.
func (s *Store) shouldPurge(ctx context.Context) bool {
	if s.mayWork(ctx) != nil || !s.historyIsNearLimit() {
		return false
	}
	_, used := s.archive.Extent()
	return used > s.historyLimit() || !s.behind()
}

func (s *Store) countVoidSlots(src *source) (n int) {
	for slot := range hashring.Slots {
		if s.isVoid(src, slot) {
			n++
		}
	}
	return n
}

// purgeFile takes the void lines out of a file, if that is worth it.
func (s *Store) purgeFile(ctx context.Context, src *source) error {
	var void, all int64
	err := s.eachEntry(ctx, src, func(e *versionindex.Entry) {
		if !e.Origin.IsZero() { // the line has a second entry
			return
		}
		all += int64(e.Length)
		if s.isVoidKey(src, e.Key) {
			void += int64(e.Length)
		}
	})
	switch {
	case err != nil:
		return err
	case void == all:
		return s.archive.Discard(src.retained)
	case void*leastVoid < src.size:
		return nil
	}
	_, err = s.rewrite(ctx, []retention.File{src.retained}, nil)
	return err
}
