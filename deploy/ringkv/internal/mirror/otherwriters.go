package mirror

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file tells the mirror's writes from those of others. The checkpoint's digest decides that, but it takes a scan of
// the whole copy. So a large copy is scanned only if a version is suspicious:
//
//	before a step    a key that it would replace has a version that no mirror has written
//	in a step        a key that it would create has such a tombstone, which the gateway finds
//	periodically     the target's history has such a version, or doesn't reach back
//
// Gateways mark the versions of steps. All versions before checkpoint.Checkpoint.Verified are beyond suspicion.
//
// The digest leaves out keys with a TTL, since the target deletes them by itself. A scan judges those by their versions.

const (
	// smallCopy is the number of keys up to which a scan costs less than a query of history.
	smallCopy = 2000
	// logsAtOnce is how many queries for the history of single keys a gateway runs at a time.
	logsAtOnce = 4
	// writeMargin is by how much the timestamp of a write may be earlier than its arrival.
	writeMargin = 3 * asof.Skew
)

// writers is what a run knows about the versions in the copy.
type writers struct {
	// accepted has the recent versions without a mark that are part of the copy: those that a scan has found, and that of
	// a checkpoint from before release 0.12.
	accepted map[record.Version]bool
	// needsScan says that a version is suspicious, and tombstone is the latest such one of a deleted key.
	needsScan bool
	tombstone record.Version
}

// trustedUntil returns the version up to which all writes had arrived at the time verified.
func trustedUntil(verified record.Version) record.Version {
	if verified.IsZero() {
		return verified
	}
	return record.At(verified.Time().Add(-writeMargin))
}

func (w *writers) isSuspicious(v, verified record.Version) bool {
	return !v.IsMirrored() && !w.accepted[v] && v.After(trustedUntil(verified))
}

// mayReplace reports whether a step may overwrite or delete a key.
func (w *writers) mayReplace(e entry, verified record.Version) bool {
	return !e.exists() || !w.isSuspicious(e.version, verified)
}

// accept puts a version beyond suspicion.
func (w *writers) accept(v, verified record.Version) {
	if !w.isSuspicious(v, verified) {
		return
	}
	if w.accepted == nil {
		w.accepted = map[record.Version]bool{}
	}
	w.accepted[v] = true
}

// forgetUntil drops the versions that are beyond suspicion by their age.
func (w *writers) forgetUntil(verified record.Version) {
	maps.DeleteFunc(w.accepted, func(v record.Version, _ bool) bool { return !v.After(trustedUntil(verified)) })
}

// withoutHarmlessTombstones removes the conflicts over tombstones, if history shows that nobody else has deleted a value
// of those keys. It then also returns the latest of their versions. So an aborted step costs no scan of a large copy.
func (r *run) withoutHarmlessTombstones(ctx context.Context, conflicts []changeset.Conflict) (
	_ []changeset.Conflict, latest record.Version,
) {
	isTombstone := func(c changeset.Conflict) bool { return !c.Deleted.IsZero() && !c.Same }
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(logsAtOnce)
	for _, c := range conflicts {
		if isTombstone(c) {
			latest = record.Later(latest, c.Deleted)
			group.Go(func() error { return r.writers.checkHistory(ctx, r.Target, r.at, c.Key) })
		}
	}
	if group.Wait() != nil { // a scan decides
		return conflicts, record.Version{}
	}
	return slices.DeleteFunc(conflicts, isTombstone), latest
}

// checkHistory returns nil if the target's history shows that only mirrors have changed a copy's folder, or one key of it,
// since the copy was verified.
func (w *writers) checkHistory(ctx context.Context, target *client.Client, c checkpoint.Checkpoint, name string) error {
	query := url.Values{"changed": {""}, "or-founding": {""}, "since": {trustedUntil(c.Verified).String()}}
	if name == c.Folder { // a single key is asked for because it is suspicious
		query.Set("unless-mirrored", "")
	}
	type logLine struct {
		Key, Change string
		Version     record.Version
	}
	request := client.Request{Path: "/log/", Key: name, Query: query}
	return target.FetchLines(ctx, request, client.Decoding(func(line logLine) error {
		if line.Change != "expire" && c.Covers(line.Key) && w.isSuspicious(line.Version, c.Verified) {
			return fmt.Errorf("history has the suspicious version %v", line.Version)
		}
		return nil
	}))
}

// A scan is what a read of all keys of a copy has found.
type scan struct {
	checkpoint.Checkpoint // has only Keys and Digest
	expiringKeys          int
	writers               writers // accepts all of the keys
	// lastUnmarked is the latest version that no mirror has written among the keys with a TTL.
	lastUnmarked record.Version
}

// matches reports whether the copy is as the mirror has left it with a checkpoint. Before release 0.12, checkpoints had no
// Verified, and steps no mark.
func (s scan) matches(c checkpoint.Checkpoint) bool {
	hasForeignKey := !c.Verified.IsZero() && s.lastUnmarked.After(c.Verified)
	return s.Digest == c.Digest && !hasForeignKey
}

// scanCopy reads the keys of the copy of a checkpoint.
func scanCopy(ctx context.Context, read recordReader, c checkpoint.Checkpoint) (found scan, _ error) {
	var bar *output.Progress
	defer func() { bar.Finish() }()
	for e, err := range entriesOf(ctx, read, c, "") {
		if err != nil {
			return found, err
		}
		bar.Add(1)
		if bar == nil && found.Keys+found.expiringKeys == smallCopy { // the frequent scans of a small copy stay out of the log
			bar = output.Begin(ctx, output.Phase{Name: "checking the target's " + Name(c.Folder)})
			bar.Set(smallCopy+1, c.Keys)
		}
		account(&found.Checkpoint, entry{}, e.entry)
		if e.hasTTL() {
			found.expiringKeys++
		}
		if e.hasTTL() && !e.version.IsMirrored() {
			found.lastUnmarked = record.Later(found.lastUnmarked, e.version)
		}
		found.writers.accept(e.version, c.Verified)
	}
	return found, nil
}

// IsIntact reports whether a copy still has exactly the keys that the mirror has stored with a checkpoint.
func IsIntact(ctx context.Context, target *client.Client, c checkpoint.Checkpoint) (bool, error) {
	if c.Keys > smallCopy && !c.Verified.IsZero() && new(writers).checkHistory(ctx, target, c, c.Folder) == nil {
		return true, nil
	}
	trusting := c
	trusting.Verified = record.At(time.Now().AddDate(1, 0, 0)) // so that the scan remembers no versions
	found, err := scanCopy(ctx, exportsOf(target), trusting)
	return found.matches(c), err
}
