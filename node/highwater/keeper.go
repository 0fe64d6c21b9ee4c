// Package highwater detects a data directory that was put back from a snapshot, or is an outdated clone. Such a
// directory lacks writes and promises that its node has acknowledged, so it must not count towards a quorum.
//
// Each node keeps a high-water mark in Consul: the newest version that it has stored. A mark is a version that was
// durable on that disk, so an intact directory is never behind it. A Consul that was lost or restored has a lower
// mark, or none.
//
// The package doesn't stop the node, and doesn't find two processes that run at once: see package membership.
//
// Start reading at Keeper.Check and Keeper.Run. mark.go has what is stored, and consul.go where.
package highwater

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

const (
	defaultInterval = 10 * time.Second
	// intervalPerNode stretches the interval in large clusters, so that Consul gets about ten writes a second at most.
	intervalPerNode  = 100 * time.Millisecond
	defaultStartWait = 10 * time.Second
	// retryInterval replaces the interval until Consul has answered once, since the node may be outdated meanwhile.
	retryInterval = 500 * time.Millisecond
	consulTimeout = 2 * time.Second // for one read and one write
)

// An OutdatedError says that the data directory is behind its mark. The node must stop serving at once.
type OutdatedError struct {
	Mark record.Version
}

// Error implements error.
func (e *OutdatedError) Error() string {
	return "it lacks writes that its node had stored until " + e.Mark.Time().UTC().Format(time.RFC3339)
}

// Options are what a Keeper is made from.
type Options struct {
	ID, Disk string
	Marks    Marks
	// MaxVersion is that of the node's store. HasData says that the store belongs to a cluster.
	MaxVersion func() record.Version
	HasData    bool
	// Placement returns the placement in which this process serves as the node. While it returns nil, the Keeper
	// writes nothing: a clone that doesn't serve must not move the mark of its original.
	Placement func() *placement.Document
	// Left is closed once the node has left the cluster and handed its data over; may be nil.
	Left <-chan struct{}
	Log  *slog.Logger

	Interval  time.Duration  // between two updates of the mark in a small cluster; 0: 10 s
	StartWait time.Duration  // how long Check waits for Consul; 0: 10 s
	Random    func() float64 // source of jitter in [0,1); default: math/rand/v2
}

// A Keeper compares a node's store with its mark, and raises the mark. Call Check and then Run, once each.
type Keeper struct {
	o Options
	// known is the store's newest version at the start, or the last one that this process has sent to Consul. The
	// store's present version won't do, since one new write takes it past the mark.
	known    record.Version
	compared bool        // Consul has answered once
	failing  bool        // the last attempt has failed
	denied   atomic.Bool // Consul has refused the token since the last success
}

// New returns a Keeper. Call it before anything is written to the store.
func New(o Options) *Keeper {
	o.Interval, o.StartWait = cmp.Or(o.Interval, defaultInterval), cmp.Or(o.StartWait, defaultStartWait)
	if o.Random == nil {
		o.Random = rand.Float64
	}
	return &Keeper{o: o, known: o.MaxVersion()}
}

// Check returns an *OutdatedError if the store is behind its mark. Call it before the node serves. It returns nil if
// Consul refuses the token, doesn't answer within StartWait, or ctx is done: Run then compares later. A store without
// data asks only once, since it can't serve without Consul anyway.
func (k *Keeper) Check(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, k.o.StartWait)
	defer cancel()
	for {
		limited, cancel := context.WithTimeout(waiting, consulTimeout)
		_, _, err := k.compare(limited)
		cancel()
		if isOutdated(err) {
			return err
		}
		if ctx.Err() == nil {
			k.report(err)
		}
		if err == nil || errors.Is(err, ErrDenied) || !k.o.HasData {
			return nil
		}
		if poll.Pause(waiting, retryInterval); waiting.Err() != nil {
			return nil
		}
	}
}

// Run updates the mark until ctx is done, and once more after that. It ends earlier only with an *OutdatedError.
func (k *Keeper) Run(ctx context.Context) error {
	for last := false; !last; {
		k.awaitUpdate(ctx)
		last = ctx.Err() != nil
		attempt := ctx
		if last {
			attempt = context.WithoutCancel(ctx)
		}
		err := k.update(attempt)
		if isOutdated(err) {
			return err
		}
		if attempt.Err() == nil {
			k.report(err)
		}
	}
	return nil
}

// awaitUpdate waits until the next update is due. That is soon after the store's first write, since only a mark tells
// the nodes of a later cluster that this one has had keys.
func (k *Keeper) awaitUpdate(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, k.pause())
	defer cancel()
	for ctx.Err() == nil && k.o.MaxVersion().IsZero() {
		poll.Pause(ctx, retryInterval)
		if !k.o.MaxVersion().IsZero() {
			return
		}
	}
	<-ctx.Done()
}

// pause returns the time until the next update. The jitter spreads the nodes of a cluster that has started at once.
func (k *Keeper) pause() time.Duration {
	interval := k.o.Interval
	if !k.compared && !k.denied.Load() {
		interval = retryInterval
	} else if doc := k.o.Placement(); doc != nil {
		interval = max(interval, time.Duration(len(doc.Nodes))*intervalPerNode)
	}
	return interval - time.Duration(k.o.Random()*float64(interval)/10)
}

// compare returns the node's mark and its index in Consul, or an *OutdatedError.
func (k *Keeper) compare(ctx context.Context) (stored markJSON, modified uint64, err error) {
	if stored, modified, err = load(ctx, k.o.Marks, k.o.ID); err != nil {
		return stored, 0, err
	}
	k.compared = true
	if version := stored.Disks[k.o.Disk]; version.After(k.known) {
		return stored, 0, &OutdatedError{Mark: version}
	}
	return stored, modified, nil
}

// update compares, and then raises the mark to the store's newest version. It drops the disks whose data no longer
// counts in the placement. A closed cluster keeps those, so that its own successor would find a trace, too.
func (k *Keeper) update(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	stored, modified, err := k.compare(ctx)
	doc := k.o.Placement()
	if err != nil || doc == nil {
		return err
	}
	next := stored.without(func(disk string) bool {
		identity := placement.Identity(k.o.ID, disk)
		isUnused := !doc.Knows(identity) || doc.IsLost(identity)
		return isUnused && !doc.Closed
	})
	if version := k.o.MaxVersion(); k.hasLeft() || doc.IsLost(placement.Identity(k.o.ID, k.o.Disk)) {
		delete(next.Disks, k.o.Disk)
	} else if !version.IsZero() {
		next.Disks[k.o.Disk], k.known = version, version // before the request, since its response may get lost
	}
	if next.Refused == k.o.Disk { // that was a copy of this directory
		next.Refused = ""
	}
	if maps.Equal(next.Disks, stored.Disks) && next.Refused == stored.Refused {
		return nil
	}
	return next.save(ctx, k.o.Marks, k.o.ID, modified)
}

// NoteRefusal tells the cluster's status that the node ends because of an *OutdatedError. It only logs a failure.
func (k *Keeper) NoteRefusal(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), consulTimeout)
	defer cancel()
	stored, modified, err := load(ctx, k.o.Marks, k.o.ID)
	if stored.Refused = k.o.Disk; err == nil {
		err = stored.save(ctx, k.o.Marks, k.o.ID, modified)
	}
	if err != nil {
		k.o.Log.Warn("can't note in Consul that the data directory is outdated: the status only says that this node is down",
			"error", err)
	}
}

func (k *Keeper) hasLeft() bool {
	select {
	case <-k.o.Left:
		return true
	default:
		return false
	}
}

// Forget deletes the marks of disks that were removed by force, given by their identities. It is safe for concurrent
// use. A mark that stays does no harm, so Forget only logs a failure.
func (k *Keeper) Forget(ctx context.Context, identities []string) {
	if k.denied.Load() { // the status would show the refusal of a key that nothing asks for again
		return
	}
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	for _, identity := range identities {
		id := placement.NodeID(identity)
		stored, modified, err := load(ctx, k.o.Marks, id)
		next := stored.without(func(disk string) bool { return placement.Identity(id, disk) == identity })
		if err == nil && len(next.Disks) < len(stored.Disks) {
			err = next.save(ctx, k.o.Marks, id, modified)
		}
		if err != nil {
			k.o.Log.Warn("can't delete the high-water mark of a removed node: it stays in Consul, unused",
				"node", id, "error", err)
		}
	}
}

// report logs the result of an attempt if it differs from that of the one before.
func (k *Keeper) report(err error) {
	switch {
	case err == nil && k.failing:
		k.o.Log.Info("the high-water mark in Consul is within reach again")
		k.denied.Store(false)
	case errors.Is(err, ErrDenied) && !k.denied.Swap(true):
		k.o.Log.Warn("this node won't notice if its data directory is restored from a snapshot: give its Consul token "+
			"key:write on its high-water mark", "error", err)
	case err != nil && !k.failing:
		k.o.Log.Warn("can't reach the high-water mark in Consul, which tells whether the data directory is outdated: "+
			"trying again", "error", err)
	}
	k.failing = err != nil
}

func isOutdated(err error) bool {
	_, is := errors.AsType[*OutdatedError](err)
	return is
}
