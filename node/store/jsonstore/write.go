package jsonstore

import (
	"errors"
	"fmt"
	"slices"

	"ringkv/gateway/record"
	"ringkv/hashring"
	"ringkv/node/store"
)

// Apply implements store.Store. It does one write and one sync for the whole batch. The caller
// gathers what belongs in one.
func (s *Store) Apply(b store.Batch) error {
	if err := s.checkBatch(b); err != nil {
		return err
	}
	s.commit.Lock()
	defer s.commit.Unlock()
	switch n := len(b.Records) + len(b.Drop) + len(b.Slots); {
	case s.closed.Load():
		return store.ErrClosed
	case s.Failed() != nil || n == 0:
		return s.Failed()
	case s.active.size.Load() >= s.options.SegmentBytes || len(b.Drop) > 0: // see index.drop
		if err := s.rotateLocked(); err != nil {
			return err
		}
	}
	if b.Date != nil && len(b.Drop) > 0 {
		b.Date(s.active.made)
	}
	all := s.encodeLocked(b)
	s.options.At(PointAppend)
	if err := s.appendLocked(s.buf); err != nil {
		return err
	}
	s.active.lines += uint64(len(all))
	s.active.batch++
	if s.past.history > 0 {
		s.active.journal.add(all)
	}
	s.options.At(PointSynced)
	// Drops come last here: a record that was stored again is never missing meanwhile.
	s.showLocked(all[len(b.Drop):])
	s.showLocked(all[:len(b.Drop)])
	if len(b.Drop) > 0 {
		s.background.wake() // there is something to compact
	}
	if cap(s.buf) > keepBufferBytes {
		s.buf, s.placed = nil, nil
	}
	s.options.At(PointSeen)
	return nil
}

var errBatch = errors.New("batch can't be stored")

func (s *Store) checkBatch(b store.Batch) error {
	for i := range b.Records {
		key := b.Records[i].Key
		if len(key) == 0 || len(key) > maxKeyBytes {
			return fmt.Errorf("%w: a key of %d bytes; 1 to %d are possible",
				errBatch, len(key), maxKeyBytes)
		}
		if s.index.full(key) && !slices.Contains(b.Drop, hashring.SlotOf(key)) {
			return fmt.Errorf("%w: the slot of %q has %d keys and takes no more",
				store.ErrFull, key, maxEntries)
		}
	}
	return nil
}

// A placed line is one with the place where it lies, or is going to.
type placed struct {
	line
	location
}

// encodeLocked fills buf with the lines of a batch. States come after records, so that a state
// never survives a crash without the records of its batch.
func (s *Store) encodeLocked(b store.Batch) []placed {
	n := len(b.Drop) + len(b.Records) + len(b.Slots)
	all := slices.Grow(s.placed[:0], n)
	s.buf = s.buf[:0]
	at := place{batch: s.active.batch + 1, of: uint32(n)}
	end := uint32(s.active.size.Load())
	add := func(l line) {
		at.line++
		l.place, l.ok, l.headOK = at, true, true
		from := len(s.buf)
		s.buf = l.appendTo(s.buf)
		size := uint32(len(s.buf) - from)
		all = append(all, placed{l, location{s.active.id, end + uint32(from), size}})
	}
	for _, slot := range b.Drop {
		add(line{kind: kindDropped, slot: slot})
	}
	for i := range b.Records {
		l := recordLine(b.Records[i])
		l.oldest = uint32(s.active.number)
		add(l)
	}
	for _, st := range b.Slots {
		add(line{kind: kindState, slot: st.Slot, Record: record.Record{Value: st.State}})
	}
	s.placed = all
	return all
}

// showLocked lets readers see what has become durable.
func (s *Store) showLocked(all []placed) {
	newest := record.Version{}
	for i := range all {
		l := &all[i]
		s.index.put(&l.line, l.location)
		newest = record.Later(newest, l.newest())
	}
	s.observe(newest)
}

// appendLocked writes b to the end of the active segment and syncs it. A write that failed is taken
// back. After a failed sync, b may still be there at a restart.
func (s *Store) appendLocked(b []byte) error {
	seg := s.active
	if len(b) > maxBatchBytes {
		return fmt.Errorf("%w: it takes %d bytes on disk; at most %d are possible",
			errBatch, len(b), maxBatchBytes)
	}
	if _, err := seg.file.WriteAt(b, seg.size.Load()); err != nil {
		return s.takeBackLocked(err)
	}
	s.options.At(PointWritten)
	if err := seg.file.Sync(); err != nil {
		return s.fail("sync "+seg.name(), err)
	}
	s.last.add(seg.id, seg.size.Load(), b)
	seg.size.Add(int64(len(b)))
	return nil
}

// takeBackLocked cuts off what a failed write left behind. The segment is then as good as before.
func (s *Store) takeBackLocked(cause error) error {
	seg := s.active
	if err := seg.file.Truncate(seg.size.Load()); err != nil {
		return s.fail("cut a failed write off "+seg.name(), errors.Join(err, cause))
	}
	if err := seg.file.Sync(); err != nil {
		return s.fail("sync "+seg.name()+" after a failed write", errors.Join(err, cause))
	}
	s.log.Warn("the disk took no write", "file", seg.name(), "error", cause)
	return fmt.Errorf("%w: append to %s: %w", store.ErrFull, seg.name(), cause)
}
