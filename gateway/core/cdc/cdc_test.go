package cdc

import (
	"context"
	"maps"
	"slices"
	"testing"

	"ringkv/gateway/core/coordinator"
)

// A feedingStore has feeds that name one of its keys in each pass.
type feedingStore struct {
	scriptedStore
	keys []string
}

func (s *feedingStore) Changes(_ context.Context, _ string, since *coordinator.Cursor, _ coordinator.FollowOptions) (
	[]coordinator.Entry, *coordinator.Cursor, error,
) {
	if len(s.keys) == 0 {
		return nil, since, nil
	}
	key := s.keys[0]
	s.keys = s.keys[1:]
	return entriesOf(key), since, nil
}

// A transaction commits between the reads of one pass, so that only the next pass finds its second key.
func TestAReadEndsWithAPassThatFindsNoChange(t *testing.T) {
	r, sink := newCopyingReader(&feedingStore{keys: []string{"credit", "debit"}})
	r.feeds = new(coordinator.Cursor)
	_, _, err := r.Read(t.Context())
	if got := slices.Sorted(maps.Keys(sink.keys)); err != nil || !slices.Equal(got, []string{"credit", "debit"}) {
		t.Errorf("the copy has %v (%v), want both keys of the transaction", got, err)
	}
}
