package jsonstore

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"ringkv/hashring"
	"ringkv/node/store"
	"ringkv/node/store/disk"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

const (
	scrubRate     = 1 << 20     // bytes a second
	pageBytes     = 4 << 10     // the disk reads no less at a time
	scrubDelay    = time.Minute // before the first pass: a node that has just started is busy
	scrubInterval = 24 * time.Hour
)

// scrub reads and verifies all current records, slowly, and again a day later. So corruption is
// found while other replicas are healthy, and not when a client happens to read the key. A pass
// takes a day for 80 GiB, or for 20 million small records.
func (s *Store) scrub(ctx context.Context) {
	// Begin at a random slot, or a node that is often restarted never scrubs the last ones.
	first := rand.IntN(hashring.Slots)
	for pause := scrubDelay; sleep(ctx, pause) == nil; pause = scrubInterval {
		s.scrubEnds()
		read := 0
		for i := range hashring.Slots {
			slot := (first + i) % hashring.Slots
			for _, key := range s.index.Keys(slot, "") {
				if _, _, err := s.get(key, s.readLine); err != nil && !errors.Is(err, store.ErrCorrupt) {
					s.log.Warn("can't read a record from the disk", "key", key, "error", err)
				}
				e, _ := s.index.Get(key)
				for read += max(pageBytes, int(e.Size)); read >= scrubRate; read -= scrubRate {
					if sleep(ctx, time.Second) != nil {
						return
					}
				}
			}
			s.scrubSlotLines(slot)
		}
		s.background.wake() // to write damaged segments again
	}
}

// scrubEnds has compaction replace the segments whose first or last byte can't be read. A start needs both, even if no
// current record lies there.
func (s *Store) scrubEnds() {
	one := make([]byte, 1)
	for _, seg := range s.segments.list() {
		err := errors.Join(disk.ReadFull(seg.file, one, 0), disk.ReadFull(seg.file, one, seg.size.Load()-1))
		if isDamage(err) {
			s.log.Warn("a segment is damaged on disk and is written again", "file", seg.name(), "error", err)
			seg.damaged.Store(true)
			s.background.wake()
		}
	}
}

// scrubSlotLines reads the lines about a slot itself. If one is damaged, it lets compaction write
// it again from memory.
func (s *Store) scrubSlotLines(slot int) {
	for _, at := range s.index.SlotLines(slot) {
		if at.Size == 0 {
			continue
		}
		l, err := s.readLine(at)
		seg := s.segments.get(at.Seg)
		if l.OK || l.Kind == jsonl.KindForeign || seg == nil || (err != nil && !isDamage(err)) {
			continue
		}
		s.log.Warn("the state of a slot is damaged on disk and is written again",
			"slot", slot, "file", seg.name(), "offset", at.Off)
		seg.damaged.Store(true)
		s.background.wake()
	}
}
