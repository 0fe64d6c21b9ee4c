package authz

import (
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/overlay"
)

// With returns a Store that shows the planned records of rollouts in place of the stored ones. It has only Get, Scan,
// Whole, NewFetcher, AwaitDated and Follower.Advance, so nothing that it reads can reach a write. Without layers, it
// returns s.
func (s *Store) With(layers overlay.Layers) *Store {
	if len(layers) == 0 {
		return s
	}
	shown := overlay.Store{Layers: layers, Stored: struct {
		kv.Getter
		kv.Lister
	}{s.backend.Get, s.backend.List}}
	return &Store{backend: Backend{Get: shown, List: shown, Streams: s.backend.Streams}, layers: layers}
}
