package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/checkpoint"
	"ringkv/gateway/record"
)

// This file has the reasons for which a mirror stops before it destroys keys. Three more are elsewhere:
//
//	a token that can't read all keys of the source    addLine
//	another client's writes to the copy               load, and the versions in each step
//	a mass deletion in the source                     checkDeletions

const replaceAdvice = "To make it equal to this source, run the command once with -replace, which first names the keys " +
	"that would be lost"

// checkCheckpoints returns an error if the target's checkpoints forbid this mirror. own is that of its folder.
func (r *run) checkCheckpoints(own checkpoint.Checkpoint) error {
	if err := checkFormat(own); err != nil {
		return err
	}
	// -replace overrides only the promotion that it has found at its start.
	isPromotedSinceStart := r.keys != nil && own.Version != r.at.Version
	switch {
	case own.Promoted && (!r.startsOver(own) || isPromotedSinceStart):
		return fmt.Errorf("%s is promoted, and no mirror any more. %s", Name(r.Folder), replaceAdvice)
	case r.startsOver(own):
	case own.From != r.From || !slices.Equal(own.Exclude, r.Exclude):
		return fmt.Errorf("%s is a mirror of %s, and not of %s: give the same arguments as before. %s", Name(r.Folder),
			describe(own.From, own.Exclude), describe(r.From, r.Exclude), replaceAdvice)
	}
	wanted := checkpoint.Checkpoint{Folder: r.Folder, Exclude: r.Exclude}
	for _, other := range r.cluster.Mirrors {
		sharesKeys := other.Folder != r.Folder && (other.Covers(r.Folder) || wanted.Covers(other.Folder))
		switch {
		case sharesKeys && !other.Promoted:
			return fmt.Errorf("%s overlaps the mirror in %s: leave the inner folder out of the outer one with -exclude, or "+
				"end the other mirror with ringkv promote", Name(r.Folder), Name(other.Folder))
		case sharesKeys && own.Version.IsZero() && r.Replace == nil:
			return fmt.Errorf("%s overlaps %s, which is promoted. %s", Name(r.Folder), Name(other.Folder), replaceAdvice)
		}
	}
	return nil
}

func checkFormat(c checkpoint.Checkpoint) error {
	if c.Format > checkpoint.Format {
		return fmt.Errorf("a later release of ringkv has written the checkpoint of %s: upgrade this program", Name(c.Folder))
	}
	return nil
}

func describe(folder string, exclude []string) string {
	text := Name(folder)
	for _, prefix := range exclude {
		text += " -exclude " + output.Printable(prefix)
	}
	return text
}

func overlap(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// checkBatch returns an error if the changes for a batch would destroy keys by mistake, or are a first copy that
// doesn't fit.
func (r *run) checkBatch(ctx context.Context, b *batch, changes []*change) error {
	switch {
	case r.at.Cluster == "":
		return r.checkStart(ctx, b, changes)
	case b.cluster != r.at.Cluster:
		return fmt.Errorf("%s mirrors the cluster %s, but the source is %s: it was rebuilt, or -from is wrong. The target "+
			"may have the last copy of the keys, and ringkv promote keeps it. %s", Name(r.Folder),
			output.Printable(r.at.Cluster), output.Printable(b.cluster), replaceAdvice)
	}
	if err := r.checkDeletions(ctx, b, changes); err != nil {
		return err
	}
	if err := r.checkRoom(ctx, changes); err != nil {
		return err
	}
	return r.confirmFurtherLosses(ctx, changes)
}

// A Replacement is what a mirror that starts over does to the target.
type Replacement struct {
	Losses  []Loss // in the order of their keys
	NewKeys int
	// EndsPromotion says that the folder is promoted, so that clients may be writing there.
	EndsPromotion bool
	// IsFurther says that the Losses add to those of the last Replacement, which is partly carried out. Otherwise they
	// take their place.
	IsFurther bool
}

// confirmStart asks for the Replacement of a mirror that has taken no step.
func (r *run) confirmStart(ctx context.Context, changes []*change, losses []Loss) error {
	replacement := Replacement{Losses: losses, EndsPromotion: slices.ContainsFunc(r.cluster.Mirrors,
		func(c checkpoint.Checkpoint) bool { return c.Folder == r.Folder && c.Promoted })}
	r.unlisted = make(map[string]bool, len(r.keys))
	for key := range r.keys {
		r.unlisted[key] = true
	}
	for _, c := range changes {
		if !r.keys[c.key].exists() {
			replacement.NewKeys++
		}
		delete(r.unlisted, c.key)
	}
	return r.Replace(ctx, replacement)
}

// confirmFurtherLosses asks again if changes would destroy keys that the user hasn't seen. After a failure, a mirror
// reads the source anew, which may have changed since the question.
func (r *run) confirmFurtherLosses(ctx context.Context, changes []*change) error {
	var losses []Loss
	for _, c := range changes {
		if r.unlisted[c.key] && r.keys[c.key].exists() {
			losses = append(losses, r.lossOf(c))
			delete(r.unlisted, c.key)
		}
	}
	if len(losses) == 0 {
		return nil
	}
	slices.SortFunc(losses, compareLosses)
	return r.Replace(ctx, Replacement{Losses: losses, IsFurther: true})
}

func (r *run) lossOf(c *change) Loss {
	now := r.keys[c.key]
	return Loss{Key: c.key, Version: now.version, IsDeletion: c.isDeletion(), IsLocked: now.isLocked,
		EndsWithSession: c.endsWithSession()}
}

func compareLosses(a, b Loss) int { return strings.Compare(a.Key, b.Key) }

// A Loss is a key of the target that a new mirror would overwrite or delete.
type Loss struct {
	Key        string
	Version    record.Version // the version that the key has now
	IsDeletion bool
	IsLocked   bool
	// EndsWithSession says that the source has the key, but deletes it when its session ends.
	EndsWithSession bool
}

// checkStart is checkBatch for a folder that has no checkpoint, or is to get a new one.
func (r *run) checkStart(ctx context.Context, b *batch, changes []*change) error {
	r.explained.Do(func() { r.explainArguments(b) })
	if b.cluster == r.cluster.Cluster && overlap(r.From, r.Folder) {
		return errors.New("the source and the target are the same cluster: check -from and -gateway")
	}
	source, err := List(ctx, r.Source)
	if err != nil && !client.LacksRoute(err) { // a release without mirrors lacks the route
		return sourceError{err}
	}
	copies := slices.DeleteFunc(source.Mirrors, func(c checkpoint.Checkpoint) bool { return !r.isCopyOfTarget(c) })
	if i := slices.IndexFunc(copies, func(c checkpoint.Checkpoint) bool { return !c.Promoted }); i >= 0 {
		return fmt.Errorf("%s in the source is a mirror of the target: swap -from and -gateway, or first run ringkv "+
			"promote in the source", Name(copies[i].Folder))
	}
	if len(b.changes) == 0 {
		if r.MaxDelete < 100 {
			return fmt.Errorf("the source has no key to copy in %s: check that name, and -from. If the folder is meant to "+
				"be empty, run the command once with -once -max-delete 100", Name(r.From))
		}
		output.Hint("the source has no key in %s", Name(r.From))
	}
	var losses []Loss
	for _, c := range changes {
		now := r.keys[c.key]
		// Another replicator's copy is still equal to the source if it has the keys that a mirror leaves out.
		isEqualCopy := now.hash == c.leftOutHash && !now.isLocked && r.Replace == nil
		if now.exists() && !isEqualCopy {
			losses = append(losses, r.lossOf(c))
		}
	}
	slices.SortFunc(losses, compareLosses)
	switch {
	case r.Replace != nil:
		if err := r.checkFailback(b.cluster, copies, losses); err != nil {
			return err
		}
		if err := r.checkRoom(ctx, changes); err != nil {
			return err
		}
		return r.confirmStart(ctx, changes, losses)
	case len(losses) > 0:
		return fmt.Errorf("%s has keys in the target that differ from the source's, such as %s. %s", Name(r.Folder),
			output.Printable(losses[0].Key), replaceAdvice)
	}
	return r.checkRoom(ctx, changes)
}

// isCopyOfTarget reports whether a checkpoint of the source has copied keys in the other direction, between these folders.
func (r *run) isCopyOfTarget(c checkpoint.Checkpoint) bool {
	isRead := c.Covers(r.From) || checkpoint.Checkpoint{Folder: r.From, Exclude: r.Exclude}.Covers(c.Folder)
	return isRead && c.Cluster == r.cluster.Cluster && overlap(c.From, r.Folder)
}

// checkFailback returns an error if the source is a promoted copy of the target, and the target would lose a key that the
// copy never had a chance to get. The plan would show such a key like any late write.
func (r *run) checkFailback(source string, copies []checkpoint.Checkpoint, losses []Loss) error {
	if len(copies) == 0 {
		return nil
	}
	for _, loss := range losses {
		wasMirrored := slices.ContainsFunc(copies, func(c checkpoint.Checkpoint) bool {
			return checkpoint.Checkpoint{Folder: c.From, Exclude: c.Exclude}.Covers(loss.Key)
		})
		cameFromSource := slices.ContainsFunc(r.cluster.Mirrors, func(c checkpoint.Checkpoint) bool {
			// After a later mirror in the other direction, the key may be this cluster's own.
			isLatest := !slices.ContainsFunc(copies, func(other checkpoint.Checkpoint) bool {
				return other.LastRead().After(c.LastRead())
			})
			return c.Cluster == source && isLatest && c.Covers(loss.Key)
		})
		if !wasMirrored && !cameFromSource {
			return fmt.Errorf("-replace would destroy the only copy of %s, which was never mirrored to the source. Fail back "+
				"with the folder and the excludes of that mirror, %s, or first delete such keys with ringkv rm",
				output.Printable(loss.Key), describe(copies[0].From, copies[0].Exclude))
		}
	}
	return nil
}
