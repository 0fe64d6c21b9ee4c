// Package repair runs anti-entropy and the other background maintenance of a node's replicas.
//
//   - antientropy.go compares digests, and brings each replica to the newest records;
//   - tombstones.go garbage-collects tombstones;
//   - expiry.go deletes keys whose TTL has expired;
//   - unlock.go frees the locks of sessions that have ended;
//   - transactions.go finishes or aborts the transactions that gateways have left;
//   - sweeper.go decides for these two which replica acts when;
//   - damage.go replaces corrupt records, which reads or the store's scrub have found;
//   - backfill.go, wholeslots.go and outdated.go copy the history of slots that this node has taken over;
//   - drop.go frees slots that have moved to other nodes.
//
// All of it can be stopped at any point: the next round begins with what is stored. Package handoff
// moves slots, and read repair is in package coordinator. Start reading at Run.
package repair

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
)

// Options set how often the maintenance runs. Zero fields mean the defaults in their comments.
type Options struct {
	// Every is how often this node compares digests with the other replicas of its slots; 20 s.
	// What differs twice in a row is repaired, so replicas hold the same within 60 s. Lowering it
	// costs a message to each other node.
	Every time.Duration
	// Full is after how long a slot is repaired even if clients always write to it; 10 min.
	Full time.Duration
	// CollectAfter is how old a tombstone is before it is given up; 10 min, and a minute on a full
	// disk or with little memory. It must be far above the longest request and the largest difference between clocks.
	CollectAfter time.Duration
	// Rand spreads the rounds of several nodes; required. Only Run may use it.
	Rand *rand.Rand
	// Changed wakes the comparison when the view changes, nil for never.
	Changed <-chan struct{}
	// Nodes tells whether other nodes still backfill. If nil, a slot that has moved away isn't kept for that.
	Nodes ProgressAsker
	// VoidRewrites is coordinator.Coordinator.VoidRewrites, for the repair of a damaged record that has missed its quorum.
	// It may be nil.
	VoidRewrites func(key string, versions ...record.Version)
}

// A ProgressAsker asks a node how far it has come with the placement. *nodeclient.Client implements it.
type ProgressAsker interface {
	Progress(context.Context, placement.Member) (placement.Progress, error)
}

func (o Options) withDefaults() Options {
	o.Every = cmp.Or(o.Every, 20*time.Second)
	o.Full = cmp.Or(o.Full, 10*time.Minute)
	o.CollectAfter = cmp.Or(o.CollectAfter, 10*time.Minute)
	return o
}

// Run repairs until ctx is done. Run it once, beside the replica's own Run.
func Run(ctx context.Context, r *replica.Replica, opt Options) error {
	opt = opt.withDefaults()
	gap := opt.Every / 10 // the least time between two rounds, however often the view changes
	// soon is the interval for damage and for freeing slots, which rarely have to wait.
	soon := func() time.Duration { return opt.Every / 4 }
	log := r.Options().Log
	loop := func(every func() time.Duration, changed <-chan struct{}, problem string,
		round func(context.Context) error) func() error {
		rng := rand.New(rand.NewPCG(opt.Rand.Uint64(), opt.Rand.Uint64()))
		return func() error {
			for pause(ctx, rng, gap, nil) {
				if err := round(ctx); err != nil && ctx.Err() == nil {
					log.Info(problem, "error", err)
				}
				pause(ctx, rng, every()-gap, changed)
			}
			return nil
		}
	}
	compared := &comparison{r: r, opt: opt, pairs: map[pair]difference{}}
	damaged := &damage{r: r, voidRewrites: opt.VoidRewrites, began: time.Now(), above: map[string]record.Version{}}
	var g errgroup.Group
	g.Go(loop(soon, nil, "some slots that moved away could not be freed",
		func(ctx context.Context) error { return drop(ctx, r, opt.Nodes) }))
	g.Go(loop(soon, nil, "some damaged records are not repaired yet", damaged.round))
	nextComparison := func() time.Duration {
		if compared.unanswered { // the status says that copies are missing until they answer
			return soon()
		}
		return opt.Every
	}
	g.Go(loop(nextComparison, opt.Changed, "some replicas could not be compared or repaired",
		compared.round))
	return g.Wait()
}

// pause waits for about d, a quarter more or less, or until changed says so. It returns false when
// ctx is done.
func pause(ctx context.Context, rng *rand.Rand, d time.Duration, changed <-chan struct{}) bool {
	poll.Await(ctx, d*3/4+time.Duration(rng.Int64N(int64(d)/2+1)), changed)
	return ctx.Err() == nil
}
