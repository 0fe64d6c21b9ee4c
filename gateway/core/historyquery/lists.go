package historyquery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

const (
	// RaceTime is how long after its timestamp a write may still turn out to have lost a race. For so long, a snapshot waits
	// for a line that no majority has.
	RaceTime = 5 * time.Second
	// settlePause is how soon a list looks at such a line again.
	settlePause = 10 * time.Millisecond
	// changedPage is the number of lines in a page of ForLists.Changed, which rarely needs many.
	changedPage = 256
)

// ForLists is the coordinator.History of a Source that resolves transactions.
type ForLists struct {
	Source Source
	Now    func() time.Time
}

// Check implements coordinator.History.
func (h ForLists) Check(ctx context.Context, prefix string, at record.Version) error {
	// This query selects no line. For even one old line of a prefix, each node would have to index its recent writes.
	coverage := asof.Query{Prefix: prefix, From: at, To: at, Filter: asof.Changed, OnlyLater: true, Most: 1}
	_, _, err := h.Source.Changes(ctx, coverage)
	if _, isTooOld := errors.AsType[*asof.TooOld](err); isTooOld {
		return coordinator.ErrNoHistory
	}
	return err
}

// Records implements coordinator.History.
func (h ForLists) Records(ctx context.Context, keys []string, at record.Version, largest int) ([]record.Record, error) {
	records := make([]record.Record, 0, len(keys))
	for len(keys) > 0 {
		one := asof.Query{From: at, To: at, Values: largest >= 0, Largest: max(largest, 0), Most: 1}
		q, asked := queryOfFirstKeys(one, keys, asof.MaxNamesInURL)
		if len(asked) < 2 {
			q, asked = one, keys[:1]
			q.Key = keys[0]
		}
		lines, next, err := h.settledChanges(ctx, q)
		if err != nil {
			return nil, err
		}
		found := lineForEach(asked, lines, next)
		if len(found) == 0 { // the page has ended before the first key
			q = one
			q.Key = keys[0]
			if lines, _, err = h.settledChanges(ctx, q); err != nil {
				return nil, err
			}
			found = lineForEach(keys[:1], lines, nil)
		}
		for _, l := range found {
			rec := RecordOf(l)
			if l.Damaged && largest == 0 {
				return nil, lostHistory(fmt.Sprintf("the old value of %.100q is no longer in history", l.Key))
			}
			if !l.Deleted && (l.Damaged || len(l.Value) != l.Size) {
				rec.Omitted = uint32(max(l.Size, 1))
			}
			records = append(records, rec)
		}
		keys = keys[len(found):]
	}
	return records, nil
}

// Changed implements coordinator.History.
func (h ForLists) Changed(ctx context.Context, prefix, after, upTo string, at record.Version) (keys []string, _ error) {
	q := asof.Query{Prefix: prefix, After: AfterKey(after), From: at, To: asof.Never, Filter: asof.Changed, Most: changedPage}
	for {
		lines, next, err := h.Source.Changes(ctx, q)
		if err != nil {
			return nil, asListError(err)
		}
		for _, l := range lines {
			if l.Version.After(at) && (upTo == "" || l.Key <= upTo) {
				keys = append(keys, l.Key)
			}
		}
		keys = slices.Compact(keys)
		if next == nil || upTo != "" && next.Key > upTo {
			return keys, nil
		}
		q.After = *next
		if len(keys) > 0 && keys[len(keys)-1] == next.Key { // its other lines don't matter
			q.After = AfterKey(next.Key)
		}
	}
}

// settledChanges reads a page once none of its writes can lose a race any more.
func (h ForLists) settledChanges(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	for {
		q.Young = record.At(h.Now().Add(-RaceTime))
		lines, next, err := h.Source.Changes(ctx, q)
		if !errors.Is(err, asof.ErrUnsettled) || ctx.Err() != nil {
			return lines, next, asListError(err)
		}
		poll.Pause(ctx, settlePause)
	}
}

// asListError replaces the error for history that has gone during a list by one that clients retry.
func asListError(err error) error {
	if _, isTooOld := errors.AsType[*asof.TooOld](err); isTooOld {
		return lostHistory("the nodes no longer have the history of its start")
	}
	return err
}

func lostHistory(cause string) error {
	return &coordinator.Error{Err: limits.ErrOverloaded, NoEffect: true,
		Detail: "keys have changed during this long list, and " + cause + ": try again, or raise -history-size"}
}

// RecordOf returns the record of a line.
func RecordOf(l asof.Line) record.Record {
	return record.Record{Key: l.Key, Version: l.Version, Origin: l.Origin, Deleted: l.Deleted,
		Expires: l.Expires, Type: string(l.Type), Flags: l.Flags, Created: l.Created, Value: l.Value, Lock: l.Lock}
}
