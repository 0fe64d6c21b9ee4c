package cdc

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file brings a client up to date if the feeds don't reach back to its Position. A catch-up goes through the keys
// in order, so that an interrupted one can go on behind Position.After:
//
//	keys up to After    are up to date as of AfterSince, when the catch-up began
//	the other keys      as of Since, or not at all
//
// It opens the feeds first, and reads them after each page, since nodes name only 2,048 changed keys at a time.

// busyKeyLines is how many lines of one key must end a page of history for its other lines to be skipped.
const busyKeyLines = 64

// maxHistoryLines is the size to which the pages of a long catch-up grow. Each page costs the nodes a search of all files
// of history, whatever its size.
const maxHistoryLines = 4 * kv.PageSize

// catchUp is one pass over all keys that may have changed, and returns when it began. It leaves r.feeds nil unless they
// name all later changes.
func (r *Reader) catchUp(ctx context.Context) (began time.Time, _ error) {
	if err := r.awaitCatchUp(ctx); err != nil {
		return began, err
	}
	began, r.isUnstable = r.Now(), false
	isResumed := r.at.After != ""
	if !isResumed {
		r.at.AfterSince = began.Add(-r.Margin)
	}
	r.passed, r.passing = r.passing, nil
	if isResumed {
		r.passing.add(r.at.After, time.Time{})
	}
	err := r.sendHistory(ctx, r.at.Since)
	if _, isTooOld := errors.AsType[*asof.TooOld](err); isTooOld {
		isResumed = r.at.After != ""
		err = r.scan(ctx)
	}
	if err != nil {
		return began, err
	}
	if isResumed { // no feed has followed the keys that the client got before
		r.feeds, r.isUnstable = nil, true
	}
	r.at, r.passed = Position{Since: r.at.AfterSince}, nil
	return began, nil
}

// sendHistory sends the keys behind r.at.After that history names. It returns a *asof.TooOld if that begins after since.
func (r *Reader) sendHistory(ctx context.Context, since time.Time) (err error) {
	if since.IsZero() {
		return new(asof.TooOld)
	}
	if r.feeds, err = r.Store.OpenFeeds(ctx, r.Folder, r.followOptions()); err != nil {
		return err
	}
	// Nodes accept no transaction below the start of a query, so a client must not move that into the future.
	from := record.At(earlier(since, r.Now().Add(-r.Margin)))
	q := asof.Query{Prefix: r.Folder, From: from, To: asof.Never, Filter: asof.Changed, OnlyLater: true,
		Most: kv.PageSize, AllNodes: true}
	for {
		asked := r.Now()
		lines, next, err := r.History(ctx, q)
		if q.AllNodes && errors.Is(err, asof.ErrUnanswered) { // a quorum has all acknowledged writes
			q.AllNodes = false
			continue
		}
		if err == nil {
			err = r.sendLines(ctx, lines, from)
		}
		if err != nil {
			return err
		}
		upTo := ""
		if next != nil {
			upTo = next.Key
			if err := r.endPart(ctx, ""); err != nil {
				return err
			}
		}
		r.passing.add(upTo, asked.Add(-r.Margin))
		if err := r.sendFeeds(ctx, upTo, from); err != nil || next == nil {
			return err
		}
		q.After, q.Most = *next, min(2*q.Most, maxHistoryLines)
		if n := len(lines); n >= busyKeyLines && lines[n-busyKeyLines].Key == next.Key {
			q.After.Version = record.Version{HLC: math.MaxUint64, Writer: math.MaxUint64}
		}
		if err := r.Sink.Yield(ctx, 0); err != nil {
			return err
		}
	}
}

// sendLines sends the keys of one page of history.
//
// The keys up to r.at.After are only authorized. If they were skipped, a client could find the name of a denied key by
// bisection of its Position.
func (r *Reader) sendLines(ctx context.Context, lines []asof.Line, from record.Version) error {
	var passed []string
	var keys []coordinator.Listed
	newest := map[string]asof.Line{}
	for _, l := range lines {
		_, isKnown := newest[l.Key]
		switch {
		case !l.Version.After(from), l.Version.Time().Before(r.passed.since(l.Key)):
			continue
		case isKnown:
		case l.Key <= r.at.After:
			passed = append(passed, l.Key)
		default:
			keys = append(keys, coordinator.Listed{Key: l.Key})
		}
		newest[l.Key] = l
	}
	if err := r.authorizeChanged(ctx, passed); err != nil {
		return err
	}
	last := r.at.After
	if len(keys) > 0 {
		last = keys[len(keys)-1].Key
	}
	confirm := func(rec record.Record) (record.Record, error) { return r.settle(ctx, rec, newest[rec.Key]) }
	for len(keys) > 0 {
		n, err := r.listValues(ctx, keys, newest)
		if err == nil {
			err = r.sendChanged(ctx, keys[:n], confirm)
		}
		if err != nil {
			return err
		}
		keys = keys[n:]
	}
	r.at.After = last
	return nil
}

// sendFeeds sends the keys that the feeds name, but for those behind upTo that a later page of history will name.
func (r *Reader) sendFeeds(ctx context.Context, upTo string, from record.Version) error {
	if r.feeds == nil {
		return nil
	}
	changed, next, err := r.Store.Changes(ctx, r.Folder, r.feeds, r.followOptions())
	r.feeds = next
	if errors.Is(err, coordinator.ErrCursorLost) {
		return nil
	} else if err != nil {
		return err
	}
	changed = slices.DeleteFunc(changed, func(e coordinator.Entry) bool {
		return upTo != "" && e.Key > max(upTo, r.at.After) && e.Stored.After(from)
	})
	return r.sendChanged(ctx, listedOf(changed), nil)
}

// settle returns the record of a key once no node has a later one. Such a write could take effect at any time, and the
// node that has it wouldn't name it in its feed.
func (r *Reader) settle(ctx context.Context, rec record.Record, newest asof.Line) (record.Record, error) {
	isCollected := rec.Version.IsZero() && newest.Deleted
	if !newest.Version.After(rec.Version) || isCollected {
		return rec, nil
	}
	if r.Store.Settle(ctx, rec.Key, newest.Version) != nil { // a full disk must not stop the mirror
		return rec, nil
	}
	settled, err := r.Store.Get(ctx, rec.Key, coordinator.ReadOptions{})
	settled.Key = rec.Key
	return settled, err
}

// scan sends all keys behind r.at.After, as pages. Like sendLines, it authorizes the earlier ones.
func (r *Reader) scan(ctx context.Context) error {
	var failure error // of opt.Changed, which can't return one
	opt := r.followOptions()
	opt.Values = r.at.After == ""
	// A page ends at its last key, but the scan may have passed tombstones behind that. A key that is created among those
	// is in no page, and the next page would delete it. So it is sent once a page has covered it.
	scanned, unlisted := "", map[string]bool{}
	asked := r.Now() // no later than the read of the next page
	opt.Changed = func(changed []coordinator.Entry) {
		for _, e := range changed {
			if e.Key > r.at.After && e.Key <= scanned {
				unlisted[e.Key] = true
			}
		}
		// Later keys have yet to be listed.
		changed = slices.DeleteFunc(changed, func(e coordinator.Entry) bool { return e.Key > r.at.After })
		failure = r.sendChanged(ctx, listedOf(changed), nil)
	}
	page := func(keys []coordinator.Entry, upTo string) (values bool, _ error) {
		if failure != nil {
			return false, failure
		}
		scanned = upTo
		if err := r.sendPage(ctx, keys, upTo == ""); err != nil {
			return false, err
		}
		var covered []coordinator.Listed
		for key := range unlisted {
			if key <= r.at.After || upTo == "" {
				covered = append(covered, coordinator.Listed{Key: key})
				delete(unlisted, key)
			}
		}
		if err := r.sendChanged(ctx, covered, nil); err != nil {
			return false, err
		}
		r.passing.add(upTo, asked.Add(-r.Margin))
		asked = r.Now()
		return upTo >= r.at.After, r.Sink.Yield(ctx, 0)
	}
	feeds, err := r.Store.Scan(ctx, r.Folder, opt, page)
	r.feeds = feeds
	if errors.Is(err, coordinator.ErrCursorLost) {
		opt.After, opt.Changed, opt.Values = scanned, nil, true
		_, err = r.Store.Scan(ctx, r.Folder, opt, page)
	}
	return err
}

// sendPage sends the keys of one page of a scan that lie behind r.at.After. Its range ends at the last key, since the
// scan's own position may be the name of a deleted key that the client may not read.
func (r *Reader) sendPage(ctx context.Context, entries []coordinator.Entry, isLast bool) error {
	keys := listedOf(entries)
	if err := r.Authorize(ctx, coordinator.Keys(keys)); err != nil {
		return err
	}
	keys = slices.DeleteFunc(keys, func(k coordinator.Listed) bool { return k.Key <= r.at.After })
	if len(keys) == 0 && !isLast {
		return nil
	}
	// The changes so far are no part of the page.
	if err := r.endPart(ctx, ""); err != nil {
		return err
	}
	if err := r.Sink.BeginPage(r.at.After); err != nil {
		return err
	}
	err := r.eachRecord(ctx, keys, func(rec record.Record) error {
		if r.unendedBytes >= PartBytes {
			if err := r.endPart(ctx, r.at.After); err != nil {
				return err
			}
			if err := r.Sink.BeginPage(r.at.After); err != nil {
				return err
			}
		}
		r.at.After = rec.Key
		if !rec.Exists() { // it was deleted after the list
			r.isUnstable = r.isUnstable || rec.Ordered()
			return nil
		}
		return r.send(rec)
	})
	switch {
	case err != nil:
		return err
	case isLast:
		return r.endPart(ctx, "")
	}
	return r.endPart(ctx, r.at.After)
}
