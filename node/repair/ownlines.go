package repair

import (
	"context"
	"reflect"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// This file keeps a backfill from storing what no read needs.
//
// A collected tombstone is never superseded. If each backfill kept it for another retention period, a cluster whose
// nodes are replaced in turn would never forget a name. It only hides the value before it, so it leaves with that one.
// The exception is a key of which this node has lines already: they may lack the deletion, as outdated.go shows.

// A sieve compares the lines of one query of a backfill, in their order, with those that this node has.
type sieve struct {
	from record.Version // where the backfill begins
	// written has the node's own files. held also has the backfill of an earlier term, which may leave before this one.
	written, held ownLines
}

func (b *Backfill) newSieve(q *asof.Query) *sieve {
	own := ownLines{store: b.Replica.Store(), counts: b.filesBesideBackfill,
		query: asof.Query{Slots: q.Slots, From: q.From, To: q.To, Filter: asof.Replaced, Most: pageLines}}
	s := &sieve{from: q.From, written: own, held: own}
	s.written.counts = func(slot int) store.Counts { return store.Counts{Dropped: b.filesBesideBackfill(slot).Dropped} }
	return s
}

// filesBesideBackfill selects the files that will count for a slot together with a new backfill.
func (b *Backfill) filesBesideBackfill(slot int) store.Counts {
	if s := b.Replica.State(slot); s != nil {
		return store.Counts{Dropped: s.Dropped, CopiedEarlier: s.Earlier.Made}
	}
	return store.Counts{}
}

// hasValue reports whether the node's own files have a value, so that it needs no copy.
func (s *sieve) hasValue(ctx context.Context, l asof.Line) (bool, error) {
	own, err := s.written.seek(ctx, asof.Place{Key: l.Key, Version: l.Version})
	isSameVersion := own.Key == l.Key && own.Version == l.Version && own.Origin == l.Origin
	isWhole := !own.Deleted && !own.Damaged && own.Size == l.Size
	return isSameVersion && isWhole && own.Expires == l.Expires && reflect.DeepEqual(own.Lock, l.Lock), err
}

// needs reports whether the backfill has to store a line. It sets Until of a tombstone that can leave early.
func (s *sieve) needs(ctx context.Context, l *store.OldLine) (bool, error) {
	if !l.Deleted {
		found, err := s.hasValue(ctx, l.Line)
		return !found, err
	}
	if !l.Until.IsZero() {
		return true, nil
	}
	own, err := s.held.seek(ctx, asof.Place{Key: l.Key})
	if err != nil || own.Key == l.Key {
		return true, err
	}
	l.Until = l.Version.Time()
	return l.Version.After(s.from), nil
}

// ownLines is a cursor over this node's history, without values. It holds one page.
type ownLines struct {
	store  store.Store
	counts func(slot int) store.Counts
	query  asof.Query
	page   []asof.Line
	isLast bool // no page follows
}

// seek returns the first line at or after a place, if that line is of the same key. Otherwise it returns a line of a
// later key, or a zero line. It never goes back.
//
// It asks only for pages that may have the key. A new replica has few replaced records, so the search for the next one
// could go through all of its keys. And each page scans the files that have no version index yet, as after a prefill.
func (o *ownLines) seek(ctx context.Context, to asof.Place) (asof.Line, error) {
	for {
		for ; len(o.page) > 0; o.page = o.page[1:] {
			if l := o.page[0]; to.Compare(asof.Place{Key: l.Key, Version: l.Version}) <= 0 {
				return l, nil
			}
		}
		if o.isLast || o.query.After.Key > to.Key {
			return asof.Line{}, nil
		}
		// A page selects the key at which it begins, whatever the filter says. So it has to begin at an earlier one.
		if start := keyBefore(to.Key); start > o.query.After.Key {
			o.query.After = asof.Place{Key: start}
		}
		page, next, err := o.store.Past(ctx, o.query, o.counts)
		if err != nil {
			return asof.Line{}, err
		}
		o.page, o.isLast = page, next == nil
		if next != nil {
			o.query.After = *next
		}
	}
}

// keyBefore returns a name that sorts shortly before key, which must not be empty.
func keyBefore(key string) string { return key[:len(key)-1] }
