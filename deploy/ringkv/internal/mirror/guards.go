package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/checkpoint"
)

// This file has the reasons for which a mirror stops before it destroys keys. Three more are elsewhere:
//
//	a token that can't read all keys of the source    addLine
//	another client's writes to the copy               load, and otherwriters.go
//	a mass deletion in the source                     checkDeletions

const replaceAdvice = "To make it equal to this source, run the command once with -replace, which first names the keys " +
	"that would be lost"

// checkCheckpoints returns an error if the target's checkpoints forbid this mirror. own is that of its folder.
func (r *run) checkCheckpoints(own checkpoint.Checkpoint) error {
	if err := checkFormat(own); err != nil {
		return err
	}
	// -replace overrides only the promotion that it has found at its start.
	isPromotedSinceStart := r.isLoaded && own.Version != r.at.Version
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

// checkCluster returns an error if a part comes from another cluster than the copy does.
func (r *run) checkCluster(b *batch, p *part) error {
	switch known := r.clusterOf(b); {
	case known == "" || p.cluster == known:
		return nil
	case r.at.Cluster == "":
		return fmt.Errorf("-from has led to the cluster %s, and now leads to %s: name the gateways of one cluster",
			output.Printable(known), output.Printable(p.cluster))
	}
	return fmt.Errorf("%s mirrors the cluster %s, but the source is %s: it was rebuilt, or -from is wrong. The target "+
		"may have the last copy of the keys, and ringkv promote keeps it. %s", Name(r.Folder),
		output.Printable(r.at.Cluster), output.Printable(p.cluster), replaceAdvice)
}

// clusterOf returns the ID of the source, or "" if that isn't known yet.
func (r *run) clusterOf(b *batch) string {
	if r.approved != nil {
		return r.approved.cluster
	}
	return cmp.Or(r.at.Cluster, b.cluster)
}

// checkBatch returns an error if a batch would destroy keys by mistake, or is a first copy that doesn't fit.
func (r *run) checkBatch(ctx context.Context, b *batch, e *effect) error {
	if r.at.Cluster == "" && r.approved == nil {
		return r.checkStart(ctx, b, e)
	}
	if err := r.checkDeletions(ctx, b, e); err != nil {
		return err
	}
	if err := r.checkRoom(ctx, e.need); err != nil {
		return err
	}
	return r.confirmFurtherLosses(ctx, e)
}

// checkSource returns an error if a new mirror has the wrong source. It notes the source's copies of the target.
func (r *run) checkSource(ctx context.Context, b *batch) error {
	r.explained.Do(func() { r.explainArguments(b) })
	if b.cluster == r.cluster.Cluster && overlap(r.From, r.Folder) {
		return errors.New("the source and the target are the same cluster: check -from and -gateway")
	}
	source, err := List(ctx, r.Source)
	if err != nil {
		return sourceError{err}
	}
	r.copiesOfTarget = slices.DeleteFunc(source.Mirrors, func(c checkpoint.Checkpoint) bool { return !r.isCopyOfTarget(c) })
	if i := slices.IndexFunc(r.copiesOfTarget, func(c checkpoint.Checkpoint) bool { return !c.Promoted }); i >= 0 {
		return fmt.Errorf("%s in the source is a mirror of the target: swap -from and -gateway, or first run ringkv "+
			"promote in the source", Name(r.copiesOfTarget[i].Folder))
	}
	return nil
}

// checkStart is checkBatch for a folder that has no checkpoint, or is to get a new one.
func (r *run) checkStart(ctx context.Context, b *batch, e *effect) error {
	if err := r.checkSource(ctx, b); err != nil {
		return err
	}
	if b.listing.sourceKeys == 0 {
		if r.MaxDelete < 100 {
			return fmt.Errorf("the source has no key to copy in %s: check that name, and -from. If the folder is meant to "+
				"be empty, run the command once with -once -max-delete 100", Name(r.From))
		}
		r.Hint("the source has no key in %s", Name(r.From))
	}
	for loss, err := range e.losses.All() {
		if err != nil {
			return err
		}
		if r.Replace == nil {
			return fmt.Errorf("%s has keys in the target that differ from the source's, such as %s. %s", Name(r.Folder),
				output.Printable(loss.Key), replaceAdvice)
		}
		if err := r.checkFailback(b.cluster, loss); err != nil {
			return err
		}
	}
	if err := r.checkRoom(ctx, e.need); err != nil || r.Replace == nil {
		return err
	}
	return r.confirmStart(ctx, e)
}

// isCopyOfTarget reports whether a checkpoint of the source has copied keys in the other direction, between these folders.
func (r *run) isCopyOfTarget(c checkpoint.Checkpoint) bool {
	isRead := c.Covers(r.From) || checkpoint.Checkpoint{Folder: r.From, Exclude: r.Exclude}.Covers(c.Folder)
	return isRead && c.Cluster == r.cluster.Cluster && overlap(c.From, r.Folder)
}

// checkFailback returns an error if the source is a promoted copy of the target, and the target would lose a key that the
// copy never had a chance to get. The plan would show such a key like any late write.
func (r *run) checkFailback(source string, loss Loss) error {
	copies := r.copiesOfTarget
	wasMirrored := slices.ContainsFunc(copies, func(c checkpoint.Checkpoint) bool {
		return !c.ExcludeFiltered && checkpoint.Checkpoint{Folder: c.From, Exclude: c.Exclude}.Covers(loss.Key)
	})
	cameFromSource := slices.ContainsFunc(r.cluster.Mirrors, func(c checkpoint.Checkpoint) bool {
		// After a later mirror in the other direction, the key may be this cluster's own.
		isLatest := !slices.ContainsFunc(copies, func(other checkpoint.Checkpoint) bool {
			return other.LastRead().After(c.LastRead())
		})
		return c.Cluster == source && isLatest && !c.ExcludeFiltered && c.Covers(loss.Key)
	})
	if len(copies) == 0 || wasMirrored || cameFromSource {
		return nil
	}
	if slices.ContainsFunc(copies, func(c checkpoint.Checkpoint) bool { return c.ExcludeFiltered }) {
		return fmt.Errorf("-replace may destroy the only copy of %s, since the source's token may not see all prefixes that "+
			"the earlier mirror has excluded: fail back with a token that may write the folder in the source",
			output.Printable(loss.Key))
	}
	return fmt.Errorf("-replace would destroy the only copy of %s, which was never mirrored to the source. Fail back "+
		"with the folder and the excludes of that mirror, %s, or first delete such keys with ringkv rm",
		output.Printable(loss.Key), describe(copies[0].From, copies[0].Exclude))
}
