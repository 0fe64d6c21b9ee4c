package cdc

import (
	"context"
	"errors"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A minorityStore has a write that reads find only once it is settled.
type minorityStore struct {
	Store
	settled record.Version
	err     error // Settle returns it
}

func (s *minorityStore) Settle(_ context.Context, _ string, floor record.Version) error {
	if s.err == nil {
		s.settled = floor
	}
	return s.err
}

func (s *minorityStore) Get(context.Context, string, coordinator.ReadOptions) (record.Record, error) {
	return record.Record{Version: s.settled}, nil
}

func TestAWriteThatOnlyHistoryHasIsSettledIfThereIsRoom(t *testing.T) {
	written := time.Now().Add(-time.Hour)
	old, late := record.At(written.Add(-time.Hour)), record.At(written)
	for failure, want := range map[error]record.Version{nil: late, errors.New("the disks are full"): old} {
		r := NewReader(Source{Store: &minorityStore{err: failure}}, Options{})
		rec, err := r.settle(t.Context(), record.Record{Key: "k", Version: old}, asof.Line{Key: "k", Version: late})
		if err != nil || rec.Key != "k" || rec.Version != want {
			t.Errorf("if Settle returns %v, settle() = %+v, %v, want the version %v", failure, rec, err, want)
		}
	}
}
