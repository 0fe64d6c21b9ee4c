package migration

import (
	"context"
	"slices"

	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file selects the lines of a query with historyquery.ByPastOwners.

// keepOwnedAt returns the lines of the keys that ringkv owned at a time. It leaves out what follows a key's release, since
// that is a stray, or a copy of a later adoption.
func (o ownedHistory) keepOwnedAt(ctx context.Context, view *ownership.View, at record.Version, lines []asof.Line) (
	[]asof.Line, error,
) {
	hasMoved := func(l asof.Line) bool { return hasMovedAfter(view.EntryOf(l.Key), at) }
	var views []*ownership.View
	if slices.ContainsFunc(lines, hasMoved) {
		tables, err := historyquery.TablesSince(ctx, o.source, at)
		if err != nil {
			return nil, err
		}
		for _, t := range tables {
			views = append(views, ownership.NewView(t, view.Flags))
		}
	}
	views = append(views, view)
	return slices.DeleteFunc(lines, func(l asof.Line) bool { return view.IsPinned(l.Key) || !isOfStay(l, views, at) }), nil
}

// isOfStay reports whether a line belongs to the stay in ringkv that its key had at a time. views are in the order of time.
func isOfStay(l asof.Line, views []*ownership.View, at record.Version) bool {
	end := asof.Never
	for _, v := range slices.Backward(views) {
		entry := v.EntryOf(l.Key)
		if !hasMovedAfter(entry, at) {
			return entry.In == ownership.Ringkv && !l.Version.After(end)
		}
		end = record.At(entry.Since)
	}
	return false
}

func hasMovedAfter(entry ownership.Entry, t record.Version) bool {
	return record.At(entry.Since).After(t)
}
