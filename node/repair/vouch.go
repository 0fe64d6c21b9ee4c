package repair

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// vouchFirst ends the doubts about slots before the round waits for a replica whose disk may have stalled. It levels each
// slot in doubt with as few replicas as that takes, the quickest first, and takes those out of due. It gives up on a
// replica soon, and altogether when the doubts' grace ends: the rest of the round repairs what is left.
func (c *comparison) vouchFirst(ctx context.Context, slots []slot, due [][]string, pairs map[pair]difference) {
	ctx, cancel := context.WithTimeout(ctx, c.opt.Every/2)
	defer cancel()
	var mu sync.Mutex                  // guards took and pairs
	took := map[string]time.Duration{} // by the last attempt with each replica
	try := func(s slot, other string) (levelled bool) {
		ctx, cancel := context.WithTimeout(ctx, c.opt.Every/10)
		defer cancel()
		began := time.Now()
		err := levelNewestFirst(ctx, c.r, s, other)
		mu.Lock()
		defer mu.Unlock()
		took[other] = time.Since(began)
		if err == nil {
			pairs[pair{s.number, other}] = difference{same: c.began}
		}
		return err == nil
	}
	var g errgroup.Group
	g.SetLimit(repairSlots)
	for i, s := range slots {
		isInDoubt := func() bool { return s.uncompared()+len(due[i]) > s.mayDoubt() }
		if !isInDoubt() || s.uncompared() > s.mayDoubt() || ctx.Err() != nil {
			continue
		}
		g.Go(func() error {
			mu.Lock()
			quickest := slices.SortedStableFunc(slices.Values(due[i]), func(a, b string) int { return cmp.Compare(took[a], took[b]) })
			mu.Unlock()
			for _, other := range quickest {
				if isInDoubt() && try(s, other) {
					due[i] = slices.DeleteFunc(due[i], func(o string) bool { return o == other })
				}
			}
			if !isInDoubt() {
				c.r.Vouch(s.number)
			}
			return nil
		})
	}
	_ = g.Wait() // the rest of the round reports the errors
}
