package authors

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
)

// This file deletes the notes that nothing needs. A note has no TTL, since its value may stay for years, and an operator
// may raise -history. So one gateway a week marks and sweeps:
//
//	no key has a value of the note's writer                     the note is marked as unused
//	all nodes' history begins more than a day after that mark   the note is deleted
//
// Whatever fails, a note only stays longer.

const (
	// sweepKey is written by the gateway that begins a sweep.
	sweepKey   = record.WritersPrefix + "sweep"
	sweepEvery = 7 * day
	checkEvery = time.Hour
	// minSweep is how many old notes are worth a list of all keys.
	minSweep = 100
	// maxSweep bounds the notes that are in memory. For more, the keys are listed again.
	maxSweep = 1 << 18
	// sweepMargin covers clock skew and writes that take effect late.
	sweepMargin = day
)

// A Sweeper deletes the notes of writers that have neither a value nor a change in history.
type Sweeper struct {
	Store kv.Store
	Nodes nodeclient.Cluster
	Now   func() time.Time
	Log   *slog.Logger
}

// Run sweeps until ctx is done, unless another gateway does. It never fails.
func (s Sweeper) Run(ctx context.Context) error {
	for {
		poll.Pause(ctx, checkEvery)
		if ctx.Err() != nil {
			return nil
		}
		if !s.claim(ctx) {
			continue
		}
		if err := s.sweep(coordinator.WithBulk(ctx)); err != nil && ctx.Err() == nil {
			s.Log.Warn("can't delete the names of writers that history no longer needs, so they stay for another week",
				"error", err)
		}
	}
}

// claim reports whether this gateway is to sweep now. After an error, the next check tries again.
func (s Sweeper) claim(ctx context.Context) bool {
	last, err := s.Store.Get(ctx, sweepKey, coordinator.ReadOptions{})
	if err != nil || (last.Exists() && s.Now().Sub(last.Known().Time()).Abs() < sweepEvery) {
		return false
	}
	// The notes are in random order, so the first ones show whether the cluster is old enough to need a sweep.
	first, err := s.Store.List(ctx, record.WritersPrefix, "", minSweep, coordinator.ReadOptions{})
	if err != nil || !slices.ContainsFunc(first.Keys, func(l coordinator.Listed) bool { return s.isOld(l.Version) }) {
		return false
	}
	_, err = s.Store.PutIf(ctx, record.Record{Key: sweepKey}, isUnchanged(last))
	return err == nil
}

// isOld reports whether the writes that a note with this version covers are over.
func (s Sweeper) isOld(v record.Version) bool { return s.Now().Sub(v.Time()) >= day+sweepMargin }

func isUnchanged(read record.Record) coordinator.Condition {
	return func(held record.Record) bool {
		return held.Exists() == read.Exists() && (!held.Exists() || held.Known() == read.Known())
	}
}

// An oldNote is one whose day of writes is over.
type oldNote struct {
	version           record.Version
	isMarked, expires bool // only the notes of release 0.12 and earlier expire
	isUsed            bool
}

func (s Sweeper) sweep(ctx context.Context) error {
	notes := kv.Scanner{From: s.Store, Prefix: record.WritersPrefix, Options: coordinator.ReadOptions{Values: true},
		Omit: func(key string) bool { _, isNote := numberOf(key); return !isNote }}
	old, someExpire := map[uint64]*oldNote{}, false
	for page, err := range notes.Pages(ctx) {
		if err != nil {
			return err
		}
		for _, listed := range page.Keys {
			number, _ := numberOf(listed.Key)
			e, err := s.readIfOld(ctx, listed)
			if err != nil {
				return err
			} else if e != nil {
				old[number], someExpire = e, someExpire || e.expires
			}
		}
		if len(old) >= maxSweep {
			if err := s.settle(ctx, old); err != nil {
				return err
			}
			clear(old)
		}
	}
	if len(old) < minSweep && !someExpire {
		return nil
	}
	return s.settle(ctx, old)
}

// numberOf is the inverse of keyOf.
func numberOf(key string) (number uint64, isNote bool) {
	number, err := strconv.ParseUint(strings.TrimPrefix(key, record.WritersPrefix), 16, 64)
	return number, err == nil && keyOf(number) == key
}

// readIfOld returns nil for a note whose client may still be writing, and for a value that is no note.
func (s Sweeper) readIfOld(ctx context.Context, listed coordinator.Listed) (*oldNote, error) {
	rec := listed.Record
	if rec == nil {
		read, err := s.Store.Get(ctx, listed.Key, coordinator.ReadOptions{})
		if err != nil {
			return nil, err
		}
		rec = &read
	}
	who, isNote := parse(rec.Value)
	if !isNote || !s.isOld(rec.Known()) {
		return nil, nil
	}
	return &oldNote{version: rec.Known(), isMarked: who.Unused, expires: rec.Expires != 0}, nil
}

// settle finds out which notes are in use, and marks, keeps or deletes each.
func (s Sweeper) settle(ctx context.Context, old map[uint64]*oldNote) error {
	for _, prefix := range []string{"", record.ReservedPrefix} { // a list of all keys leaves out ringkv's own
		keys := kv.Scanner{From: s.Store, Prefix: prefix}
		for page, err := range keys.Pages(ctx) {
			if err != nil {
				return err
			}
			for _, listed := range page.Keys {
				for _, number := range numbersFor(listed.Version.Writer) {
					if e := old[number]; e != nil {
						e.isUsed = true
					}
				}
			}
		}
	}
	historyStart := s.earliestHistory(ctx)
	for number, e := range old {
		var err error
		switch {
		case e.isMarked == e.isUsed, e.expires:
			err = s.mark(ctx, number, e)
		case e.isMarked && e.version.Time().Add(sweepMargin).Before(historyStart):
			_, _, err = s.Store.DeleteIf(ctx, keyOf(number), func(held record.Record) bool { return held.Known() == e.version })
		}
		if err != nil && !errors.Is(err, coordinator.ErrPreconditionFailed) { // a gateway has stored the note again
			return err
		}
	}
	return nil
}

// mark stores a note again without a TTL, and says in it whether it is unused. Its version is the time of the mark.
func (s Sweeper) mark(ctx context.Context, number uint64, e *oldNote) error {
	rec, err := s.Store.Get(ctx, keyOf(number), coordinator.ReadOptions{})
	who, isNote := parse(rec.Value)
	if err != nil || !isNote || rec.Known() != e.version {
		return err
	}
	who.Unused = !e.isUsed
	_, err = s.Store.PutIf(ctx, who.record(number), isUnchanged(rec))
	return err
}

// earliestHistory returns a time before which no node has any history. It is zero if some node doesn't tell.
func (s Sweeper) earliestHistory(ctx context.Context) time.Time {
	view, earliest := s.Nodes.View(), s.Now()
	if view == nil || len(view.Down()) > 0 {
		return time.Time{}
	}
	for _, member := range view.Members() {
		asking, cancel := context.WithTimeout(ctx, loadTimeout)
		capacity, err := s.Nodes.Capacity(asking, member, time.Time{})
		cancel()
		if err != nil {
			return time.Time{}
		}
		if !capacity.Disabled && capacity.Since.Before(earliest) {
			earliest = capacity.Since
		}
	}
	return earliest
}
