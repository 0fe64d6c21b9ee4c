package jsonstore

import (
	"errors"
	"fmt"

	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// Forget implements store.Store. To learn the ballots of marked tombstones, it reads their lines.
func (s *Store) Forget(slot int, upTo record.Version) error {
	s.commit.Lock() // or a later ballot could be stored after the check
	defer s.commit.Unlock()
	if s.closed.Load() {
		return store.ErrClosed
	}
	var errs []error
	for _, key := range s.index.Forget(slot, upTo) {
		r, _, err := s.Get(key)
		switch {
		case err == nil && !r.Ballot.After(upTo):
			s.index.ForgetKey(slot, key)
		case err != nil && !errors.Is(err, store.ErrCorrupt):
			errs = append(errs, fmt.Errorf("forget %q: %w", key, err))
		}
	}
	if keys, tombstones, forgotten := s.index.Counts(); forgotten > wakeForgotten+(keys+tombstones)/4 {
		s.background.wake()
	}
	return errors.Join(errs...)
}

// wakeForgotten is the least number of forgotten tombstones that start a compaction. Fewer wait
// until the next segment is full.
const wakeForgotten = 1000
