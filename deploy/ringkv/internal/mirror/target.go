package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
)

// This file reads the checkpoint, and checks that the copy matches it.

const (
	// The target is compared with its checkpoint every comparisonInterval, but for at most one part in comparisonShare
	// of the time, since the mirror pauses meanwhile.
	comparisonInterval = 10 * time.Second
	comparisonShare    = 20
	// maxUnchecked is how long a busy history may put that off, before the whole copy is read instead.
	maxUnchecked = 5 * time.Minute
)

var (
	// errOtherMirror says that the checkpoint isn't the one that the mirror has read or written last.
	errOtherMirror = errors.New("another ringkv mirror is writing to this folder")
	// errKeyChanged says that a key has a suspicious version. That may be the tombstone of an expiry or of an aborted step,
	// so only the scan of the next load can tell whether there is another writer.
	errKeyChanged = errors.New("the mirror has to check whether somebody else has written to the copy")
)

// List returns the checkpoints of a cluster. It asks once.
func List(ctx context.Context, gateway *client.Client) (list checkpoint.List, err error) {
	_, err = gateway.FetchJSON(ctx, client.Request{Path: "/mirrors"}, &list)
	return list, err
}

// readCheckpoint returns the folder's checkpoint, which is zero if there is none. It returns an error if the checkpoints
// show that this mirror must not run.
func (r *run) readCheckpoint(ctx context.Context) (own checkpoint.Checkpoint, _ error) {
	list, err := List(ctx, r.Target)
	switch {
	case client.LacksRoute(err):
		return own, fmt.Errorf("the target %s keeps no mirrors: name a gateway with -gateway", r.Target)
	case err != nil:
		return own, err
	case list.Cluster == "":
		return own, errNoClusterID
	}
	r.cluster = list
	for _, c := range list.Mirrors {
		if c.Folder == r.Folder {
			own = c
		}
	}
	return own, r.checkCheckpoints(own)
}

// startsOver reports whether the mirror begins without regard to the folder's checkpoint.
func (r *run) startsOver(own checkpoint.Checkpoint) bool {
	return own.Version.IsZero() || (r.Replace != nil && r.steps == 0)
}

// load reads the target, and returns an error unless that is as the last step of any mirror has left it.
func (r *run) load(ctx context.Context) error {
	own, err := r.readCheckpoint(ctx)
	if err != nil {
		return err
	}
	isKnown := r.isLoaded && own.Version == r.at.Version
	isDue := !time.Now().Before(r.nextComparison) && !(r.isBulkUnverified() && own.Partial)
	if isKnown && !r.writers.needsScan && !isDue {
		return nil
	}
	began := time.Now()
	switch {
	case r.startsOver(own):
		own, err = r.takeOver(ctx, own.Version)
		isKnown = isKnown && own.Digest == r.at.Digest
	case isKnown: // r.at may have a later Verified than the stored checkpoint
		own, err = r.verify(ctx, r.at)
	case own.Time.IsZero() && own.Keys > smallCopy && !own.Verified.IsZero() && !r.writers.needsScan:
		r.unverifiedKeys = own.Keys // a restart must not repeat work for all of the first copy, so verifyBulk does that
	default:
		own, err = r.verify(ctx, own)
	}
	if err != nil {
		return err
	}
	if !isKnown {
		r.recent, r.approved = nil, nil
		r.resumeLap(&own)
		r.dropBatch()
	}
	if !r.isLoaded && !own.DeletionRefused {
		r.inheritedYoung = own.YoungKeys
	}
	r.at, r.isLoaded = own, true
	r.young.forgetOld()
	r.writers.forgetUntil(own.Verified)
	r.nextComparison = time.Now().Add(max(comparisonInterval, comparisonShare*time.Since(began)))
	return nil
}

// folder returns a checkpoint that says only what the mirror copies.
func (r *run) folder() checkpoint.Checkpoint {
	return checkpoint.Checkpoint{Format: checkpoint.Format, Folder: r.Folder, From: r.From, Exclude: r.Exclude}
}

// takeOver returns the checkpoint with which a new mirror takes over the keys of its folder. version is that of the
// stored checkpoint.
func (r *run) takeOver(ctx context.Context, version record.Version) (checkpoint.Checkpoint, error) {
	c := r.folder()
	c.Partial, c.Version = true, version
	c.Verified = record.Later(record.At(r.Target.LastResponseTime()), r.writers.tombstone)
	found, err := r.scanStable(ctx, c)
	if err != nil {
		return c, err
	}
	c.Keys, c.Digest = found.Keys, found.Digest
	c.Verified = record.Later(c.Verified, found.lastUnmarked)
	r.acceptScan(found)
	return c, nil
}

// verify returns an error if somebody else has changed the copy of a checkpoint. Otherwise it advances Verified.
func (r *run) verify(ctx context.Context, c checkpoint.Checkpoint) (checkpoint.Checkpoint, error) {
	verified := record.Later(record.Later(c.Verified, c.Version), r.writers.tombstone)
	if c.Keys+r.expiringKeys > smallCopy && !c.Verified.IsZero() && !r.writers.needsScan && !r.isBulkUnverified() {
		r.writers.accept(c.Version, c.Verified) // checkpoints from before release 0.12 have no mark
		err := r.writers.checkHistory(ctx, r.Target, c, c.Folder)
		if err == nil {
			c.Verified, r.lastVerified, r.unverifiedKeys = verified, time.Now(), 0
			return c, nil
		}
		if client.FailureOf(err).Transient && time.Since(r.lastVerified) < maxUnchecked {
			return c, nil
		}
	}
	last := c
	c.Verified = verified
	found, err := r.scanStable(ctx, c)
	if err != nil {
		return c, err
	}
	if c.Digest == 0 && c.Keys > 0 { // the target withholds the digest from readers
		return c, fmt.Errorf("the target's token may not write %s: set CONSUL_HTTP_TOKEN to one with key:write on it",
			Name(r.Folder))
	}
	if !found.matches(last) {
		return c, fmt.Errorf("somebody else has changed %s in the target, so the mirror stops. ringkv log shows who, and "+
			"ringkv promote keeps the changes. %s", Name(r.Folder), replaceAdvice)
	}
	r.acceptScan(found)
	return c, nil
}

// scanStable is scanCopy, and fails if another mirror takes a step meanwhile, since an export may be no snapshot.
func (r *run) scanStable(ctx context.Context, c checkpoint.Checkpoint) (scan, error) {
	found, err := scanCopy(ctx, r.targetRecords, c)
	if err != nil {
		return found, err
	}
	again, err := r.readCheckpoint(ctx)
	if err == nil && again.Version != c.Version {
		err = errOtherMirror
	}
	return found, err
}

// acceptScan puts all keys of a scan beyond suspicion. The versions that were accepted before stay so, since history
// still has them.
func (r *run) acceptScan(found scan) {
	if found.writers.accepted != nil {
		maps.Copy(found.writers.accepted, r.writers.accepted)
	} else {
		found.writers.accepted = r.writers.accepted
	}
	r.writers, r.expiringKeys, r.lastVerified = found.writers, found.expiringKeys, time.Now()
	r.unverifiedKeys = 0
}

// isBulkUnverified reports whether the mirror has written so much of the copy since it was verified that a scan costs less
// than a query of history.
func (r *run) isBulkUnverified() bool {
	return r.unverifiedKeys > smallCopy && r.unverifiedKeys > (r.at.Keys+r.expiringKeys)/4
}

// verifyBulk scans the copy after a large batch, and stores the result, so that the next start is quick.
func (r *run) verifyBulk(ctx context.Context) error {
	if !r.isBulkUnverified() || r.at.Partial {
		return nil
	}
	r.writers.needsScan = true
	if err := r.compare(ctx); err != nil {
		return err
	}
	return r.step(ctx, nil, r.at)
}

// compareIfDue is load for a mirror that follows a stream.
func (r *run) compareIfDue(ctx context.Context) error {
	if time.Now().Before(r.nextComparison) {
		return nil
	}
	return r.compare(ctx)
}

func (r *run) compare(ctx context.Context) error {
	before := r.at.Version
	if err := r.load(ctx); err != nil {
		return err
	}
	if r.at.Version != before { // the stream may be behind that mirror's
		return errOtherMirror
	}
	return nil
}

// awaitTurn waits until no other mirror has renewed the checkpoint for maxSilence.
func (r *run) awaitTurn(ctx context.Context) error {
	var last record.Version
	for renewed := time.Now(); ; poll.Pause(ctx, heartbeat) {
		own, err := r.readCheckpoint(ctx)
		if err != nil {
			return err
		}
		if last.IsZero() {
			r.Inform("standing by: %v", errOtherMirror)
		}
		if own.Version != last {
			last, renewed = own.Version, time.Now()
		}
		if own.Version.IsZero() || time.Since(renewed) >= maxSilence {
			return nil
		}
	}
}
