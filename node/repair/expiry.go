package repair

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
)

const (
	expireEvery   = time.Second
	expireMost    = 64 // keys of one slot that are deleted in a round
	expireAbreast = 16 // deletions under way at a time
	// expireLater is how many seconds each replica leaves to the one before it. That one may lack
	// the key, or be slow.
	expireLater = 5
)

// Expire deletes keys that have expired through c, until ctx is done. Run it once, beside Run.
//
//	k expires at 100    A: 100, delete k if it has expired    B: 105, if k is still there    C: 110
//
// A, B and C are the replicas in ring order, those that pass their checks first. Reads ignore the
// expiry time. So all clients find k until it is deleted, and none does after that, whatever the
// clocks say. If a client renews k in time, k stays: the condition doesn't hold any more.
func Expire(ctx context.Context, r *replica.Replica, c *coordinator.Coordinator) error {
	poll.Every(ctx, expireEvery, nil, func(ctx context.Context) {
		if err := expireAll(ctx, r, c); err != nil && ctx.Err() == nil {
			r.Options().Log.Info("some expired keys could not be deleted yet", "error", err)
		}
	})
	return nil
}

func expireAll(ctx context.Context, r *replica.Replica, c *coordinator.Coordinator) error {
	view := r.View()
	if view == nil {
		return nil
	}
	var g errgroup.Group
	g.SetLimit(expireAbreast)
	opt := r.Options()
	for slot := range hashring.Slots {
		if !opt.Only(slot) || ctx.Err() != nil {
			continue
		}
		turn := turnOf(opt.ID, view.Replicas(slot))
		if turn < 0 {
			continue
		}
		now := opt.Now().Unix() - int64(turn*expireLater)
		expired := func(present record.Record) bool {
			return present.Exists() && present.Expires != 0 && present.Expires <= now
		}
		for _, key := range r.Store().Expired(slot, now, expireMost) {
			g.Go(func() error {
				// Only this replica may lack that the key was renewed or deleted. DeleteIf would
				// write the key then, once a second, until this replica is repaired.
				if present, err := c.Get(ctx, key, coordinator.ReadOptions{}); err != nil ||
					!expired(present) {
					return err
				}
				_, _, err := c.DeleteIf(ctx, key, expired)
				if errors.Is(err, coordinator.ErrPreconditionFailed) { // the key was renewed or deleted meanwhile
					return nil
				}
				return err
			})
		}
	}
	return g.Wait()
}

// turnOf returns how many of the replicas come before the node. It is -1 if the node isn't one of
// them.
func turnOf(id string, replicas []placement.Replica) int {
	turn := 0
	for _, passing := range [...]bool{true, false} {
		for i := range replicas {
			if replicas[i].Passing != passing {
				continue
			}
			if replicas[i].ID == id {
				return turn
			}
			turn++
		}
	}
	return -1
}
