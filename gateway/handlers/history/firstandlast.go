package history

import (
	"context"
	"errors"
	"math"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file serves /log/…?first-and-last, for clients that compare two times. If a page ends amid the many versions of a
// busy key, the next one begins just before the key's last change:
//
//	versions of x   1  2  3 … 1,000 │ 1,001 … 999,998 │ 999,999  1,000,000    y …
//	                first page      │ never read      │ second page
//
// Only the cursor moves, so each page is the answer of a quorum as usual.

const (
	// busyLines is how many lines of one key must end a page. With fewer, reading on is cheaper than the two queries
	// that find the last change.
	busyLines = 64
	// pageAfterSkip is the size of the page after a skip, since the next key may be busy, too. Further pages double.
	pageAfterSkip = 2 * busyLines
)

// firstAndLastPager is pagerOf with the skips. The pages have each key's line at From, its first change after that, and
// its last change with the line before it.
func firstAndLastPager(source historyquery.Source, now func() time.Time) pager {
	return func(ctx context.Context, q asof.Query) authz.Lines {
		return func(yield func([]asof.Line, error) bool) {
			log, fullPage := changeLog{Query: q}, q.Most
			changedKey := "" // the last key whose first change has been read
			for {
				lines, next, err := visibleChanges(ctx, source, q)
				linesOfLastKey := 0
				for _, l := range lines {
					if log.next(l) != "" && l.Version.After(q.From) {
						changedKey = l.Key
					}
					if next != nil && l.Key == next.Key {
						linesOfLastKey++
					}
				}
				if !yield(lines, err) || err != nil || next == nil {
					return
				}
				q.After, q.Most = *next, min(2*q.Most, fullPage)
				if next.Key != changedKey || linesOfLastKey < busyLines {
					continue
				}
				resume, err := beforeLastChange(ctx, source, next.Key, endOf(q, now()))
				if err != nil {
					yield(nil, err)
					return
				}
				if resume.Compare(q.After) > 0 {
					q.After, q.Most = resume, min(pageAfterSkip, fullPage)
				}
			}
		}
	}
}

// endOf returns the time up to which versions may be skipped: the end of a snapshot, or else the present.
func endOf(q asof.Query, now time.Time) record.Version {
	if !q.Ceiling.IsZero() {
		return q.Ceiling
	}
	return record.Later(record.At(now), q.From)
}

// beforeLastChange returns a position before the last two states that a key had up to a time. The earlier of the two
// tells what kind of change the last one is. If the key has had no two states, the position is before all of its lines.
func beforeLastChange(ctx context.Context, source historyquery.Source, key string, at record.Version) (asof.Place, error) {
	for range 2 {
		lines, _, err := source.Changes(ctx, asof.Query{Key: key, From: at, To: at, Most: 1})
		if _, isTooOld := errors.AsType[*asof.TooOld](err); isTooOld || (err == nil && len(lines) == 0) {
			return asof.Place{Key: key}, nil
		}
		if err != nil {
			return asof.Place{}, err
		}
		at = record.Version{HLC: historyquery.RecordOf(lines[0]).Known().HLC - 1, Writer: math.MaxUint64}
	}
	return asof.Place{Key: key, Version: at}, nil
}
