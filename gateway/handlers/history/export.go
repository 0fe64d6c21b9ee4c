package history

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

const (
	// exportPage is how many lines an export requests per query. Each query checks the coverage of all
	// slots and searches all files of the nodes, so large pages are cheaper. Nodes end a page at 1 MiB.
	exportPage = 4000
	// exportDelay is how long after TIME an export begins at the earliest. Before TIME, a client could
	// still write a key that the export has passed, and then one that it has yet to read. The delay
	// also covers a gateway whose clock is behind by that much.
	exportDelay = 500 * time.Millisecond
	// raceTime is how long after its timestamp a write may still turn out to have lost a race. For so long, an export waits
	// for a line that no majority has.
	raceTime = 5 * time.Second
	// racePause is how soon an export looks again at a line that no majority has: see raceTime.
	racePause = 100 * time.Millisecond
)

// An exportReader serves /at/TIME/export.
type exportReader struct{ *pointInTimeStore }

// List implements kv.Reader. It ignores the limit, and returns all that one query yields, so no
// line is fetched twice.
func (r exportReader) List(ctx context.Context, prefix, after string, _ int,
	opt coordinator.ReadOptions) (page coordinator.Page, err error) {
	at, err := requestTime(ctx)
	if err != nil {
		return page, err
	}
	poll.Pause(ctx, at.Time().Add(exportDelay).Sub(r.router.Now()))
	if ctx.Err() != nil {
		return page, httpapi.BadRequest.WithDetail("the client has closed the connection: keep it open " +
			"until the answer has come")
	}
	lines, next, err := r.readSettled(ctx, asof.Query{Prefix: prefix, After: historyquery.AfterKey(after), From: at,
		To: at, Most: exportPage, Values: opt.Values, Scan: after != ""})
	if err != nil {
		return page, clientError(err)
	}
	page.Keys = make([]coordinator.Listed, 0, len(lines))
	for _, l := range lines {
		if l.Deleted {
			continue
		}
		listed := listedOf(l, opt.Values)
		if listed.Record != nil { // an empty type would mean an unknown one, and cost a read
			listed.Record.Type = cmp.Or(listed.Record.Type, wire.NoType)
		}
		page.Keys = append(page.Keys, listed)
	}
	if next != nil {
		page.Next = next.Key
	}
	return page, nil
}

// Get implements kv.Reader. It is only called for a value that List has found damaged or dropped.
func (r exportReader) Get(ctx context.Context, key string, _ coordinator.ReadOptions) (
	record.Record, error,
) {
	at, err := requestTime(ctx)
	if err != nil {
		return record.Record{}, err
	}
	return r.readAt(ctx, key, at)
}

// readSettled is ReadCut, once no write of the page can lose a race any more.
func (r exportReader) readSettled(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	future := ctx.Value(timeKey{}).(pastRequest).future
	young, began := r.router.Now().Add(-raceTime), time.Now()
	for {
		q.Young = record.At(young.Add(time.Since(began)))
		lines, next, err := ReadCut(ctx, r.source, q, future)
		if !errors.Is(err, asof.ErrUnsettled) {
			return lines, next, err
		}
		poll.Pause(ctx, racePause)
	}
}

// ReadCut returns one page of the point-in-time read q, in which each key that has versions after
// future has the newest of them instead. future may be zero for none.
func ReadCut(ctx context.Context, source historyquery.Source, q asof.Query, future record.Version) (
	[]asof.Line, *asof.Place, error,
) {
	lines, next, err := source.Changes(ctx, q)
	if err != nil || future.IsZero() {
		return lines, next, err
	}
	// Values come only for the newest line of a key, since a key may have a long past in the future.
	ahead := asof.Query{Prefix: q.Prefix, After: q.After, From: future, To: asof.Never, Filter: asof.Changed,
		Most: pageSize}
	var newest []asof.Line
	for more := true; more; { // unlike Pages, this ends where the page of q does
		page, after, err := source.Changes(ctx, ahead)
		if err != nil {
			return nil, nil, err
		}
		for _, l := range page {
			switch n := len(newest); {
			case !l.Version.After(future), next != nil && l.Key > next.Key:
			case n > 0 && newest[n-1].Key == l.Key:
				newest[n-1] = l
			case n == maxFutureKeys:
				next = new(historyquery.AfterKey(newest[n-1].Key))
			default:
				newest = append(newest, l)
			}
		}
		if more = after != nil && (next == nil || after.Key <= next.Key); more {
			ahead.After = *after
		}
	}
	for i, size := 0, 0; i < len(newest) && q.Values; i++ {
		if l := newest[i]; !l.Deleted {
			whole, _, err := source.Changes(ctx,
				asof.Query{Key: l.Key, From: l.Version, To: l.Version, Values: true, Most: 1})
			if err != nil {
				return nil, nil, err
			}
			if len(whole) == 0 {
				return nil, nil, errDamagedValue
			}
			if whole[0].Damaged {
				return nil, nil, missingValue(whole[0])
			}
			newest[i] = whole[0]
		}
		if size += newest[i].Size; size >= historyquery.MaxLookupBytes {
			newest, next = newest[:i+1], new(historyquery.AfterKey(newest[i].Key))
		}
	}
	lines = append(newest, slices.DeleteFunc(lines,
		func(l asof.Line) bool { return next != nil && l.Key > next.Key })...)
	slices.SortStableFunc(lines, func(a, b asof.Line) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(lines, func(a, b asof.Line) bool { return a.Key == b.Key }), next, nil
}

// maxFutureKeys is how many keys with a version in the future one page has. Each takes a query.
const maxFutureKeys = 1000
