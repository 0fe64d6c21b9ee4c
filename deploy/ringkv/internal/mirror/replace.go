package mirror

import (
	"context"
	"iter"
	"slices"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// This file asks the user before -replace destroys keys of the target.

// A Replacement is what a mirror that starts over does to the target.
type Replacement struct {
	// Losses yields LossCount keys. They are in order, except for those that the source changes meanwhile.
	Losses    iter.Seq2[Loss, error]
	LossCount int
	NewKeys   int
	// EndsPromotion says that the folder is promoted, so that clients may be writing there.
	EndsPromotion bool
	// IsFurther says that the Losses add to those of the last Replacement, which is partly carried out. Otherwise they
	// take their place.
	IsFurther bool
}

// A Loss is a key of the target that a new mirror would overwrite or delete.
type Loss struct {
	Key        string
	Version    record.Version // the version that the key has now
	IsDeletion bool
	IsLocked   bool
	// EndsWithSession says that the source has the key, but deletes it when its session ends.
	EndsWithSession bool
}

func lossOf(c *change) Loss {
	return Loss{Key: c.key, Version: c.before.version, IsDeletion: c.isDeletion(), IsLocked: c.before.isLocked,
		EndsWithSession: c.endsWithSession()}
}

// A consent is what the user has agreed to lose.
type consent struct {
	hashes []uint64 // the sorted hashes of the keys' names
	// firstStep is the version of the first step since. Later versions are the mirror's own.
	firstStep record.Version
}

func (c *consent) covers(key string, version record.Version) bool {
	_, isListed := slices.BinarySearch(c.hashes, xxhash.Sum64String(key))
	return isListed || (!c.firstStep.IsZero() && !c.firstStep.After(version))
}

// isUnconfirmedLoss reports whether a change would destroy a key that the target had before the mirror, and that the user
// hasn't seen in a plan.
func (r *run) isUnconfirmedLoss(c *change) bool {
	switch {
	case !c.before.exists():
		return false
	case r.at.Cluster != "" || r.approved != nil:
		return r.Replace != nil && !r.consent.covers(c.key, c.before.version)
	}
	// Another replicator's copy is still equal to the source if it has the keys that a mirror leaves out.
	isEqualCopy := c.before.hash == c.leftOutHash && !c.before.isLocked && r.Replace == nil
	return !isEqualCopy
}

// confirmStart asks for the Replacement of a mirror that has taken no step.
func (r *run) confirmStart(ctx context.Context, e *effect) error {
	r.consent = consent{}
	isPromoted := func(c checkpoint.Checkpoint) bool { return c.Folder == r.Folder && c.Promoted }
	return r.confirm(ctx, e, Replacement{NewKeys: e.newKeys, EndsPromotion: slices.ContainsFunc(r.cluster.Mirrors, isPromoted)})
}

// confirmFurtherLosses asks again if changes would destroy keys that the user hasn't seen. After a failure or a survey, a
// mirror reads the source anew, which may have changed since the question.
func (r *run) confirmFurtherLosses(ctx context.Context, e *effect) error {
	if e.lossCount == 0 {
		return nil
	}
	return r.confirm(ctx, e, Replacement{IsFurther: true})
}

func (r *run) confirm(ctx context.Context, e *effect, replacement Replacement) error {
	replacement.Losses, replacement.LossCount = e.losses.All(), e.lossCount
	if err := r.Replace(ctx, replacement); err != nil {
		return err
	}
	r.consent.hashes = slices.Grow(r.consent.hashes, e.lossCount)
	for loss, err := range e.losses.All() {
		if err != nil {
			return err
		}
		r.consent.hashes = append(r.consent.hashes, xxhash.Sum64String(loss.Key))
	}
	slices.Sort(r.consent.hashes)
	return nil
}
