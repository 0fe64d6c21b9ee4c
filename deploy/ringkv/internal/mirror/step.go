package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/record"
)

// This file writes the target.

const (
	maxStepKeys = changeset.MaxKeys - 1 // the checkpoint is a key, too
	// firstCopyStepKeys bounds the steps of a large first copy. The nodes commit all keys of a step together, and other
	// clients' writes wait meanwhile. Smaller steps take more fsyncs.
	firstCopyStepKeys = maxStepKeys / 2
	// minRenewal is how much a batch without changes has to advance the checkpoint's time to be worth a step. A busy
	// prefix that is excluded causes many such batches.
	minRenewal = time.Second
	// maxTombstoneChecks bounds the attempts of a step that meets new tombstones each time.
	maxTombstoneChecks = 3
)

// applyAll compares the backlog with the target, and stores the batches that it completes. It merges batches only into one
// step, so that no step ends within a transaction unless one batch is too large. It returns the last complete batch.
func (r *run) applyAll(ctx context.Context) (complete *batch, _ error) {
	defer func() { r.backlog = nil }()
	for mayMerge := true; len(r.backlog) > 0; {
		p, n := r.backlog[0], 1
		if mayMerge && r.batch == nil {
			p, n = merge(r.backlog)
		}
		if r.batch == nil {
			r.batch = newBatch()
		}
		b := r.batch
		err := r.apply(ctx, b, p, n == 1)
		if err != nil || p.endsBatch {
			r.dropBatch()
		}
		if client.IsTooLarge(err) && n > 1 {
			mayMerge = false
			continue
		}
		if err != nil {
			r.wasFull = r.wasFull || client.IsFull(err)
			return nil, err
		}
		if p.endsBatch {
			complete, r.wasFull, r.approved = b, false, nil
			r.inheritedYoung = 0
			if err := r.compareBatch(ctx, p); err != nil {
				return nil, err
			}
			if r.Once && r.comparison.isSettled && !b.needsReset() {
				break
			}
		}
		clear(r.backlog[:n])
		r.backlog = r.backlog[n:]
	}
	return complete, nil
}

func (r *run) dropBatch() {
	if r.batch != nil {
		r.batch.pause()
		r.batch.survey.close()
		r.batch = nil
	}
}

// apply adds a part to its batch, and stores the batch if the part ends it. Without maySplit, that takes one step or none.
func (r *run) apply(ctx context.Context, b *batch, p *part, maySplit bool) error {
	if err := r.checkCluster(b, p); err != nil {
		return err
	}
	if p.opensStream && b.cursor == "" {
		// This cursor means the same as the stored one. But unlike one from before release 0.12, it stays valid if the copy
		// gets ahead of it.
		r.at.Cursor = p.cursor
	}
	r.parts += min(len(p.changes), 1)
	r.showProgress(ctx, b, p)
	if err := r.add(ctx, b, p); err != nil {
		return err
	}
	if !p.endsBatch {
		return r.relieve(ctx, b)
	}
	b.pause()
	changes := b.take(r.wasFull)
	if b.survey != nil {
		return r.endSurvey(ctx, b, changes)
	}
	var last effect
	defer last.close()
	if err := r.addEffect(&last, changes); err != nil {
		return err
	}
	if err := r.checkBatch(ctx, b, &last); err != nil {
		return err
	}
	if b.full != nil {
		return cmp.Or(r.storeChunk(ctx, b, changes), b.full)
	}
	isRecent := !r.at.Partial && !r.at.DeletionRefused && b.time.Sub(r.at.LastRead()).Abs() < minRenewal
	if len(changes) == 0 && isRecent && !b.listing.isWhole && !r.Once {
		return nil
	}
	return r.storeAll(ctx, b, changes, maySplit)
}

// storeAll stores the changes that a batch has up to its last part.
func (r *run) storeAll(ctx context.Context, b *batch, changes []*change, maySplit bool) error {
	n := len(changes)
	if maySplit && countFitting(changes, r.cluster.MaxBytes) < n {
		n = r.countPart(changes)
	}
	for {
		isLast := n == len(changes)
		err := r.step(ctx, changes[:n], r.nextCheckpoint(b, isLast))
		switch {
		case client.IsTooLarge(err) && maySplit && n > 1:
			n /= 2
		case client.IsTooLarge(err) && maySplit && n == 1:
			return fmt.Errorf("%s is too large for the target: %w. Raise that limit, or delete the key in the source",
				output.Printable(changes[0].key), err)
		case err != nil || isLast:
			return err
		default:
			changes = changes[n:]
			n = r.countPart(changes)
		}
	}
}

// countPart returns how many of the changes go into the next step of a batch that needs several.
func (r *run) countPart(changes []*change) int {
	if r.isFirstCopy() {
		changes = changes[:min(len(changes), firstCopyStepKeys)]
	}
	// Half of the limit leaves room for what the gateway adds to each key, which spares the step a refusal.
	return countFitting(changes, r.cluster.MaxBytes/2)
}

// countFitting returns how many of the changes go into a step of maxBytes. The first one always does.
func countFitting(changes []*change, maxBytes int) int {
	changes = changes[:min(len(changes), maxStepKeys)]
	for i, c := range changes {
		maxBytes -= len(c.key) + len(c.value)
		if maxBytes < 0 {
			return max(i, 1)
		}
	}
	return len(changes)
}

// nextCheckpoint returns the checkpoint of the next step of a batch, without that step's keys. isLast says that the step
// has the last of the changes so far.
func (r *run) nextCheckpoint(b *batch, isLast bool) checkpoint.Checkpoint {
	next := r.at
	next.Cluster, next.DeletionRefused, next.RefusedMaxDelete = r.clusterOf(b), false, 0
	reachesCursor := isLast && b.full == nil
	if reachesCursor && b.endsBatch {
		next.Partial, next.Undo, next.Cursor, next.Time = false, record.Version{}, b.cursor, b.time
		r.noteSource(&next, b)
		return next
	}
	if !r.at.Partial {
		next.Undo = r.at.Version
	}
	next.Partial = true
	if reachesCursor {
		next.Cursor, next.NoSessionKeys = b.cursor, b.noSessionKeys
	}
	return next
}

// noteSource adds what the source has said about itself to the checkpoint at the end of a batch.
func (r *run) noteSource(next *checkpoint.Checkpoint, b *batch) {
	next.NoSessionKeys, next.Chain = b.noSessionKeys, checkpoint.Chain{}
	if b.rejection != nil { // this batch wasn't compared, so the next run has to
		next.Bookmark = ""
	}
	for _, earlier := range b.source.Copies {
		if hasAnyPrefix(earlier.Subfolder, r.Exclude) {
			continue
		}
		next.Chain = checkpoint.Chain{Read: b.time, Partial: next.Chain.Partial || earlier.Partial}
		if earlier.Time.Before(next.Time) {
			next.Time = earlier.Time
		}
	}
}

// step stores some changes and a checkpoint in one transaction, provided that nobody else has changed any of them.
func (r *run) step(ctx context.Context, changes []*change, next checkpoint.Checkpoint) error {
	header := http.Header{}
	if r.isFirstCopy() {
		maps.Copy(header, r.Target.BulkHeader())
	} else {
		r.young.noteCreations(changes)
	}
	for tombstoneChecks := 0; ; {
		stored, lostOld := after(next, changes), r.countOldLosses(changes)
		stored.Repaired += countRepairs(changes)
		stored.RecentKeys = r.recent.mostKeys(stored.Keys, lostOld)
		stored.YoungKeys = 0
		if next.Partial {
			stored.YoungKeys = r.youngKeysAfter(changes)
		}
		if r.Once && !next.Partial { // what its -max-delete has allowed must not stop the service that runs next
			stored.RecentKeys = 0
		}
		version, err := store(ctx, r.Target, stored, request(changes), header)
		if conflicts := client.Conflicts(err); len(conflicts) > 0 {
			if tombstoneChecks < maxTombstoneChecks {
				var until record.Version
				if conflicts, until = r.withoutHarmlessTombstones(ctx, conflicts); !until.IsZero() {
					header.Set(checkpoint.DeletedUntilHeader, until.String())
					tombstoneChecks++
				}
			}
			if err := r.resolve(conflicts, changes); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		r.noteStep(changes, version)
		r.recent.addLoss(lostOld, time.Now())
		stored.Version = version
		r.at = stored
		r.steps++
		return nil
	}
}

// noteStep updates what the run knows of the copy besides the checkpoint.
func (r *run) noteStep(changes []*change, version record.Version) {
	r.young.noteDeletions(changes)
	r.unverifiedKeys += len(changes)
	r.consent.firstStep = cmp.Or(r.consent.firstStep, version)
	for _, c := range changes {
		if c.before.hasTTL() {
			r.expiringKeys = max(r.expiringKeys-1, 0)
		}
		if c.expires != 0 {
			r.expiringKeys++
		}
	}
}

// request returns the changes with the versions that the mirror expects.
func request(changes []*change) []changeset.Change {
	all := make([]changeset.Change, len(changes), len(changes)+1)
	for i, c := range changes {
		all[i] = changeset.Change{Key: c.key, Version: c.before.version, Delete: c.isDeletion()}
		if c.isDeletion() {
			continue
		}
		all[i].Value, all[i].Type, all[i].Flags, all[i].Expires = c.value, &c.contentType, &c.flags, c.expires
		if c.value == nil { // nil would mean no value
			all[i].Value = []byte{}
		}
	}
	return all
}

// resolve adapts a step to keys whose TTL has ended, and returns an error for any other conflict. Each key can cause
// either kind of conflict only once, which bounds the attempts of a step.
func (r *run) resolve(conflicts []changeset.Conflict, changes []*change) error {
	own := checkpoint.Key(r.Folder)
	if slices.ContainsFunc(conflicts, func(c changeset.Conflict) bool { return c.Key == own }) {
		return errOtherMirror
	}
	for _, conflict := range conflicts {
		i := slices.IndexFunc(changes, func(c *change) bool { return c.key == conflict.Key })
		switch {
		case conflict.Expired && i >= 0 && !changes[i].isDeletion(): // the new value has expired on its way
			changes[i] = &change{key: conflict.Key, before: changes[i].before}
		case conflict.Version.IsZero() && i >= 0 && changes[i].before.hasTTL(): // the old value has expired in the target
			changes[i].before = entry{}
		default:
			r.writers.needsScan = true
			r.writers.tombstone = record.Later(r.writers.tombstone, conflict.Deleted)
		}
	}
	if r.writers.needsScan {
		return errKeyChanged
	}
	return nil
}

// store replaces the checkpoint whose version is next.Version, together with some keys. It returns the new version.
func store(ctx context.Context, target *client.Client, next checkpoint.Checkpoint, changes []changeset.Change,
	header http.Header) (record.Version, error) {
	value, err := json.Marshal(next)
	if err != nil {
		return record.Version{}, err
	}
	changes = append(changes, changeset.Change{Key: checkpoint.Key(next.Folder), Version: next.Version, Value: value})
	return target.Send(ctx, client.OneStep{Path: "/mirrors/" + next.Folder, Header: header, Changes: changes})
}
