package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/internal/client"
	"ringkv/deploy/internal/output"
	"ringkv/gateway/changeset"
	"ringkv/gateway/checkpoint"
	"ringkv/gateway/record"
)

// This file writes the target.

const (
	maxStepKeys = changeset.MaxKeys - 1 // the checkpoint is a key, too
	// minRenewal is how much a batch without changes has to advance the checkpoint's time to be worth a step. A busy
	// prefix that is excluded causes many such batches.
	minRenewal = time.Second
)

// applyAll brings the target to the state at the end of the last batch. It merges batches only into one step, so that
// no step ends within a transaction unless one batch is too large.
func (r *run) applyAll(ctx context.Context, batches []*batch) error {
	for mayMerge := true; len(batches) > 0; {
		b, n := batches[0], 1
		if mayMerge {
			b, n = merge(batches)
		}
		err := r.apply(ctx, b, n == 1)
		if isTooLarge(err) && n > 1 {
			mayMerge = false
			continue
		}
		if err != nil {
			r.wasFull = r.wasFull || client.IsFull(err)
			return err
		}
		r.wasFull = false
		batches = batches[n:]
	}
	return nil
}

// apply brings the target to the state at the end of a batch. Without maySplit, it takes one step or none.
func (r *run) apply(ctx context.Context, b *batch, maySplit bool) error {
	changes := r.difference(b)
	if err := r.checkBatch(ctx, b, changes); err != nil {
		return err
	}
	isRecent := !r.at.Partial && !r.at.DeletionRefused && b.time.Sub(r.at.LastRead()).Abs() < minRenewal
	if len(changes) == 0 && isRecent && !b.isReset && !r.Once {
		return nil
	}
	// A part of a batch leaves room for what the gateway adds to each key, which spares it a refusal.
	partBytes := r.cluster.MaxBytes / 2
	n := len(changes)
	if maySplit && countFitting(changes, r.cluster.MaxBytes) < n {
		n = countFitting(changes, partBytes)
	}
	for {
		isLast := n == len(changes)
		err := r.step(ctx, changes[:n], r.nextCheckpoint(b, isLast))
		switch {
		case isTooLarge(err) && maySplit && n > 1:
			n /= 2
		case isTooLarge(err) && maySplit && n == 1:
			return fmt.Errorf("%s is too large for the target: %w. Raise that limit, or delete the key in the source",
				output.Printable(changes[0].key), err)
		case err != nil || isLast:
			return err
		default:
			changes = changes[n:]
			n = countFitting(changes, partBytes)
		}
	}
}

func isTooLarge(err error) bool { return hasStatus(err, http.StatusRequestEntityTooLarge) }

// difference returns the changes that the target needs for a batch. Deletions come last, so that a renamed key is never
// missing between two steps. Only for a full target they come first, since they make room.
func (r *run) difference(b *batch) []*change {
	var puts, deletions []*change
	for key, c := range b.changes {
		switch {
		case c.hash == r.keys[key].hash:
		case c.isDeletion():
			deletions = append(deletions, c)
		default:
			puts = append(puts, c)
		}
	}
	if b.isReset {
		for key := range r.keys {
			if b.changes[key] == nil {
				deletions = append(deletions, &change{key: key})
			}
		}
	}
	byKey := func(a, b *change) int { return strings.Compare(a.key, b.key) }
	slices.SortFunc(puts, byKey)
	slices.SortFunc(deletions, byKey)
	if r.wasFull {
		return append(deletions, puts...)
	}
	return append(puts, deletions...)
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

// nextCheckpoint returns the checkpoint of the next step of a batch, without that step's keys.
func (r *run) nextCheckpoint(b *batch, isLast bool) checkpoint.Checkpoint {
	next := r.at
	next.Cluster, next.DeletionRefused, next.RefusedMaxDelete = b.cluster, false, 0
	if isLast {
		next.Partial, next.Undo, next.Cursor, next.Time = false, record.Version{}, b.cursor, b.time
		r.noteSource(&next, b)
		return next
	}
	if !r.at.Partial {
		next.Undo = r.at.Version
	}
	// No cursor describes a copy that has a part of a batch.
	next.Partial, next.Cursor = true, ""
	return next
}

// noteSource adds what the source has said about itself to the checkpoint at the end of a batch.
func (r *run) noteSource(next *checkpoint.Checkpoint, b *batch) {
	next.NoSessionKeys, next.SizePercent, next.Chain = b.noSessionKeys, 0, checkpoint.Chain{}
	if b.source == nil {
		return
	}
	next.SizePercent = b.source.SizePercent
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
	var header http.Header
	if r.isFirstCopy() {
		header = r.Target.BulkHeader()
	}
	r.noteCreations(changes)
	for {
		stored, lostOld := r.after(next, changes), r.countOldLosses(changes)
		stored.RecentKeys = r.recent.mostKeys(stored.Keys, lostOld)
		if r.Once && !next.Partial { // what its -max-delete has allowed must not stop the service that runs next
			stored.RecentKeys = 0
		}
		version, err := store(ctx, r.Target, stored, r.request(changes), header)
		if conflicts := conflictsOf(err); len(conflicts) > 0 {
			if err := r.resolve(conflicts, changes); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		for _, c := range changes {
			if c.isDeletion() {
				delete(r.keys, c.key)
			} else {
				r.keys[c.key] = c.entry(version)
			}
		}
		r.recent.addLoss(lostOld, time.Now())
		stored.Version = version
		r.at = stored
		r.steps++
		return nil
	}
}

// request returns the changes with the versions that the mirror expects.
func (r *run) request(changes []*change) []changeset.Change {
	all := make([]changeset.Change, len(changes), len(changes)+1)
	for i, c := range changes {
		all[i] = changeset.Change{Key: c.key, Version: r.keys[c.key].version, Delete: c.isDeletion()}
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
			changes[i] = &change{key: conflict.Key}
		case conflict.Version.IsZero() && r.keys[conflict.Key].hasTTL(): // the old value has expired in the target
			delete(r.keys, conflict.Key)
		default:
			r.nextComparison = time.Time{}
			return errKeyChanged
		}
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

// conflictsOf returns the keys for whose versions the target has refused a step.
func conflictsOf(err error) []changeset.Conflict {
	if f, isFailure := errors.AsType[*client.Failure](err); isFailure {
		return f.Changed
	}
	return nil
}
