package top

import (
	"context"
	"crypto/sha256"
	"strings"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
)

const (
	lookupsAtOnce = 4
	// describedFor is after how many seconds the cache of descriptions is emptied. That also bounds its size, since
	// a Report adds no more than twice maxShown.
	describedFor = 60
)

// descriptions caches what Consul has said about tokens, by their hash.
type descriptions struct {
	turn   *semaphore.Weighted // held during lookups, so that concurrent reports don't repeat them
	byHash map[[sha256.Size]byte]string
	since  uint64 // the value of Sketch.now when byHash was made
}

// describe returns the description of each client's token, empty if it has none or Consul doesn't answer.
func (s *Sketch) describe(ctx context.Context, clients []client) []string {
	d := &s.descriptions
	found, answered := make([]string, len(clients)), make([]bool, len(clients))
	if d.turn.Acquire(ctx, 1) != nil {
		return found
	}
	defer d.turn.Release(1)
	if now := s.now.Load(); d.byHash == nil || now-d.since >= describedFor {
		d.byHash, d.since = map[[sha256.Size]byte]string{}, now
	}
	var lookups errgroup.Group
	lookups.SetLimit(lookupsAtOnce)
	for i, c := range clients {
		if found[i], answered[i] = d.byHash[c.tokenHash()]; !answered[i] {
			lookups.Go(func() error {
				_, description, err := s.Describe(ctx, c.token.Value())
				found[i], answered[i] = strings.Clone(Printable(clip(description))), err == nil
				return nil
			})
		}
	}
	_ = lookups.Wait() // none fails
	for i, c := range clients {
		if answered[i] {
			d.byHash[c.tokenHash()] = found[i]
		}
	}
	return found
}

func (c client) tokenHash() [sha256.Size]byte { return sha256.Sum256([]byte(c.token.Value())) }
