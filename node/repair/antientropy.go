package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/node/replica"
)

const (
	repairSlots = 2       // slots that are repaired concurrently
	pushAbreast = 16      // concurrent pushes of records per slot
	maxPages    = 1 << 15 // bounds the pages of a slot, far above any real number
)

// A pair is a slot and another replica of it.
type pair struct {
	slot  int
	other string
}

// A difference is what came of comparing a pair.
type difference struct {
	same         time.Time // when both last held the same; zero if that is unknown
	ours, theirs uint64    // the digests that differed last time
}

// A comparison is the anti-entropy of this node's slots. Each round asks each other node once for
// the digests of all its slots. Where two differ, the records are compared and repaired both ways,
// if
//   - both digests are what they were a round ago, so that no write under way explains it; or
//   - the other node, or this one, was down the last time; or
//   - it has been opt.Full since they were the same: a slot that is always written to never is.
type comparison struct {
	r     *replica.Replica
	opt   Options
	pairs map[pair]difference // a missing pair has not been seen equal yet

	collectNext time.Time // when to look for tombstones to collect
}

// A slot is one that this node owns and is in sync with, and how its other replicas stand to it.
type slot struct {
	number int
	set    *placement.ReplicaSet
	others map[string]wire.SlotStatus // the other replicas that are in sync, by identity
}

// round compares every slot, and repairs those for which it is time.
func (c *comparison) round(ctx context.Context) error {
	slots, problem := c.slots(ctx)
	pairs := map[pair]difference{}
	var mu sync.Mutex // guards pairs
	behind := 0
	var g errgroup.Group
	g.SetLimit(repairSlots)
	for _, s := range slots {
		mu.Lock()
		due, differ := c.due(s, pairs)
		mu.Unlock()
		if differ {
			behind++
		}
		if len(due) == 0 || ctx.Err() != nil {
			continue
		}
		g.Go(func() (problem error) {
			for _, other := range due { // a replica that fails doesn't stop the others
				if err := level(ctx, c.r, s, []string{other},
					wire.Request{Op: wire.OpHandoff, HeadOnly: true}); err != nil {
					problem = err
					continue
				}
				mu.Lock()
				pairs[pair{s.number, other}] = difference{same: time.Now()}
				mu.Unlock()
			}
			return problem
		})
	}
	err := errors.Join(g.Wait(), problem, c.collectAll(ctx, slots))
	c.pairs = pairs
	c.r.Options().Metrics.Compared(behind)
	return err
}

// slots returns all slots that this node is in sync with, and why some nodes did not answer.
func (c *comparison) slots(ctx context.Context) (slots []slot, problem error) {
	members := map[string]bool{}
	for number := range hashring.Slots {
		s := c.r.State(number)
		if s == nil || !s.Ready() || !s.Promised.Has(c.r.Self()) {
			continue
		}
		slots = append(slots, slot{number, s.Promised, map[string]wire.SlotStatus{}})
		for _, other := range c.r.Others(s.Promised) {
			members[other] = true
		}
	}
	told, problem := statuses(ctx, c.r, members)
	for _, s := range slots {
		for _, other := range c.r.Others(s.set) {
			if status, ok := told[pair{s.number, other}]; ok && status.Current &&
				status.InSync == s.set.Epoch {
				s.others[other] = status
			}
		}
	}
	return slots, problem
}

// statuses asks nodes how they stand to all of their slots: one message to each.
func statuses(ctx context.Context, r *replica.Replica,
	members map[string]bool) (map[pair]wire.SlotStatus, error) {
	reports, problem := askAll(ctx, r, slices.Collect(maps.Keys(members)),
		&wire.Request{Op: wire.OpStatus})
	told := map[pair]wire.SlotStatus{}
	for identity, report := range reports {
		for _, status := range report.Slots {
			told[pair{status.Slot, identity}] = status
		}
	}
	return told, problem
}

// askAll asks several nodes at once. It returns what those have reported that answer, and an error
// if some don't.
func askAll(ctx context.Context, r *replica.Replica, nodes []string,
	req *wire.Request) (replica.Pages, error) {
	reports := replica.Pages{}
	var mu sync.Mutex // guards reports
	var g errgroup.Group
	for _, identity := range nodes {
		g.Go(func() error {
			resp, err := r.Ask(ctx, identity, req)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			reports[identity] = resp.Report
			return nil
		})
	}
	return reports, g.Wait()
}

// due notes in pairs how a slot's digests compare, and returns the replicas to repair it with now.
func (c *comparison) due(s slot, pairs map[pair]difference) (repair []string, differ bool) {
	ours := c.r.Store().Digest(s.number)
	for _, other := range c.r.Others(s.set) {
		status, told := s.others[other]
		if !told {
			continue
		}
		p := pair{s.number, other}
		if status.Digest == ours {
			pairs[p] = difference{same: time.Now()}
			continue
		}
		differ = true
		now, last := difference{ours: ours, theirs: status.Digest}, c.pairs[p]
		still := last.ours == now.ours && last.theirs == now.theirs
		now.same = last.same
		if still || time.Since(now.same) >= c.opt.Full {
			repair = append(repair, other)
			now.same = time.Time{} // set again once the repair has succeeded
		}
		pairs[p] = now
	}
	return repair, differ
}

// level goes through a slot page by page, and brings this node and the others to the newest record
// of each key. req asks for a page. With an error, some replica may still lack some record. A
// record is never replaced by an older one.
func level(ctx context.Context, r *replica.Replica, s slot, others []string,
	req wire.Request) error {
	req.ReplicaSet, req.Slot = s.set, s.number
	for range maxPages {
		pages, err := pagesOf(ctx, r, append([]string{r.Self()}, others...), req)
		if err != nil {
			return err
		}
		keys, damaged := pages.Keys()
		var differ []replica.Difference
		lacked := 0
		for _, key := range keys {
			if d := pages.Of(key); len(d.Behind) > 0 {
				d.Newest.Ballot = record.Version{} // a promise binds only the replica that made it
				differ = append(differ, d)
				if slices.Contains(d.Behind, r.Self()) {
					lacked++
				}
			}
		}
		if err := r.Take(ctx, s.number, s.set, record.Version{}, differ); err != nil {
			return err
		}
		r.Options().Metrics.Repaired("fetched", lacked)
		if err := push(ctx, r, s, differ); err != nil {
			return err
		}
		if req.Op == wire.OpFence {
			if err := checkNonePending(pages, req.Ballot); err != nil {
				return err
			}
		}
		end, more := pages.End()
		switch {
		case req.Op == wire.OpFence && len(damaged) > 0:
			return fmt.Errorf("slot %d: key %q is damaged on a replica", s.number, damaged[0])
		case !more:
			return nil
		}
		req.After = end
	}
	return fmt.Errorf("slot %d has no end", s.number)
}

// pagesOf gets one page of each node. All of them must be in sync in the slot's replica set.
func pagesOf(ctx context.Context, r *replica.Replica, nodes []string,
	req wire.Request) (replica.Pages, error) {
	pages, err := askAll(ctx, r, nodes, &req)
	for identity, p := range pages {
		if n := len(p.Promised); n == 0 || !p.InSync.Equal(req.ReplicaSet) ||
			!p.Promised[n-1].Equal(req.ReplicaSet) {
			return nil, fmt.Errorf("%s is not in sync in this epoch of slot %d",
				placement.NodeID(identity), req.Slot)
		}
	}
	return pages, err
}

// push sends others what they lack. This node holds it by now, or something newer.
func push(ctx context.Context, r *replica.Replica, s slot, differ []replica.Difference) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(pushAbreast)
	large := make(chan struct{}, 1) // full while a large value is in memory
	for _, d := range differ {
		for _, other := range d.Behind {
			if other == r.Self() {
				continue
			}
			g.Go(func() error {
				rec := d.Newest
				if h, _ := r.Store().Head(rec.Key); h.Large {
					large <- struct{}{}
					defer func() { <-large }()
				}
				if !rec.Deleted {
					var err error
					if rec, err = r.Stored(rec.Key, true); err != nil {
						return fmt.Errorf("read a record that another replica lacks: %w", err)
					}
					if rec.Version.IsZero() {
						return errors.New("a record to push was deleted meanwhile")
					}
				}
				if err := r.Throttle(ctx, []record.Record{rec}); err != nil {
					return err
				}
				_, err := r.Ask(ctx, other, &wire.Request{
					Op: wire.OpRepair, ReplicaSet: s.set, Key: rec.Key, Record: rec,
				})
				if err == nil {
					r.Options().Metrics.Repaired("pushed", 1)
				}
				return err
			})
		}
	}
	return g.Wait()
}
