package migration

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/history"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

// This file guards the routes that only ringkv has, such as /kv/, /export and /log/. They refuse a key
// that is Consul's, and leave such keys out of lists: what ringkv has of them are old copies.

// owns reports whether the copy of key in a store is the one that clients see.
func (m *Migration) owns(l *layout, in store, key string) bool {
	return l.storeOf(key) == in || in == inRingkv && m.IsPinned(key)
}

// Guarded is a kv.Store for the routes that only ringkv has.
type Guarded struct{ m *Migration }

// Guarded returns the Store with all calls checked against the table.
func (m *Migration) Guarded() Guarded { return Guarded{m} }

var errInConsul = httpapi.NotSupported.WithDetail("this is still in Consul (-from-consul), where only " +
	"/v1/kv/ and /v1/txn reach it, and no history is kept: use those, or move the folder with ringkv adopt")

// write runs an operation that writes a key which ringkv owns.
func (g Guarded) write(ctx context.Context, key string, operation func() error) error {
	return g.keys(ctx, []string{key}, writing, operation)
}

// keys runs an operation on keys that ringkv owns, all under one guard.
func (g Guarded) keys(ctx context.Context, keys []string, k kind, operation func() error) error {
	if err := g.m.admit(ctx); err != nil {
		return err
	}
	return g.admitted(ctx, keys, k, operation)
}

// admitted is keys for a request that has passed admit.
func (g Guarded) admitted(ctx context.Context, keys []string, k kind, operation func() error) error {
	var spans []span
	for _, key := range keys {
		if s := (span{name: key}); !g.m.idle() && g.m.covers(s) {
			spans = append(spans, s)
		}
	}
	checked := func() error {
		err := operation()
		for i := 0; i < len(keys) && err == nil && k == writing; i++ {
			err = g.m.checkWritten(ctx, span{name: keys[i]})
		}
		return err
	}
	if len(spans) == 0 {
		return checked()
	}
	return g.m.guard(ctx, spans, k, func(a *attempt) error {
		if a.consul {
			return cmp.Or(a.refusal(), error(errInConsul))
		}
		return checked()
	})
}

// Get implements kv.Store.
func (g Guarded) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (
	rec record.Record, err error,
) {
	if err := g.m.admitFor(ctx, opt); err != nil {
		return rec, err
	}
	err = g.admitted(ctx, []string{key}, reading, func() (err error) {
		rec, err = g.m.Store.Get(ctx, key, opt)
		return err
	})
	if err != nil {
		return record.Record{}, err // rec may be an old copy
	}
	return rec, nil
}

// Put implements kv.Store.
func (g Guarded) Put(ctx context.Context, rec record.Record) (v record.Version, err error) {
	err = g.write(ctx, rec.Key, func() (err error) {
		v, err = g.m.Store.Put(ctx, rec)
		return err
	})
	return v, err
}

// Replace implements kv.Store.
func (g Guarded) Replace(ctx context.Context, rec record.Record, keep func(present record.Record) bool) (
	v record.Version, err error,
) {
	err = g.write(ctx, rec.Key, func() (err error) {
		v, err = g.m.Store.Replace(ctx, rec, keep)
		return err
	})
	return v, err
}

// PutIf implements kv.Store.
func (g Guarded) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (
	v record.Version, err error,
) {
	err = g.write(ctx, rec.Key, func() (err error) {
		v, err = g.m.Store.PutIf(ctx, rec, holds)
		return err
	})
	return v, err
}

// Delete implements kv.Store.
func (g Guarded) Delete(ctx context.Context, key string) (v record.Version, deleted bool, err error) {
	err = g.write(ctx, key, func() (err error) {
		v, deleted, err = g.m.Store.Delete(ctx, key)
		return err
	})
	return v, deleted, err
}

// DeleteIf implements kv.Store.
func (g Guarded) DeleteIf(ctx context.Context, key string, holds coordinator.Condition) (
	v record.Version, deleted bool, err error,
) {
	err = g.write(ctx, key, func() (err error) {
		v, deleted, err = g.m.Store.DeleteIf(ctx, key, holds)
		return err
	})
	return v, deleted, err
}

// Transact implements kv.Store.
func (g Guarded) Transact(ctx context.Context, t coordinator.Transaction) (v record.Version, err error) {
	err = g.keys(ctx, t.Keys, writing, func() (err error) {
		v, err = g.m.Store.Transact(ctx, g.m.Fence(ctx, t))
		return err
	})
	return v, err
}

// Fence implements consulkv.Migration. A late write of one key can simply have an unknown outcome, but the
// last copy must have all of a transaction or none. So the transaction reads the table while its intents
// stand. If the folder isn't closed by then, that copy meets them.
func (m *Migration) Fence(ctx context.Context, t coordinator.Transaction) coordinator.Transaction {
	spans, decide := make([]span, len(t.Keys)), t.Decide
	for i, key := range t.Keys {
		spans[i].name = key
	}
	if !slices.ContainsFunc(spans, m.covers) {
		return t
	}
	t.Decide = func(held map[string]record.Record) ([]record.Record, error) {
		l, err := m.read(ctx)
		if err != nil {
			return nil, err
		}
		if at := l.locate(spans); at.consul || at.moving && l.move.Step == closed {
			return nil, notReady("the keys moved to Consul during this transaction, which has changed " +
				"nothing: send it again")
		}
		return decide(held)
	}
	return t
}

// CheckOwned returns the error with which Transact would refuse these keys now, if one is Consul's.
func (g Guarded) CheckOwned(ctx context.Context, keys []string) error {
	return g.keys(ctx, keys, reading, func() error { return nil })
}

// List implements kv.Store. A page may be empty without being the last.
func (g Guarded) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	page coordinator.Page, err error,
) {
	s := span{prefix, true}
	if err := g.m.admit(ctx); err != nil {
		return page, err
	} else if !g.m.covers(s) {
		return g.m.Store.List(ctx, prefix, after, limit, opt)
	}
	err = g.m.guard(ctx, []span{s}, reading, func(a *attempt) (err error) {
		if a.lost {
			return errLost
		}
		page, err = g.m.Store.List(ctx, prefix, after, limit, opt)
		page.Keys = slices.DeleteFunc(page.Keys,
			func(k coordinator.Listed) bool { return !g.m.owns(a.layout, inRingkv, k.Key) })
		return err
	})
	return page, err
}

// InConsul implements httpapi.Router.InConsul. List and History leave these keys out.
func (m *Migration) InConsul(ctx context.Context, prefix string) (moving, pinned []string, err error) {
	if err := m.admit(ctx); err != nil {
		return nil, nil, err
	}
	m.dropPins(ctx)
	if pinned = m.pinsBelow(prefix); !m.covers(span{prefix, true}) {
		return nil, pinned, nil
	}
	l, err := m.read(ctx)
	if err != nil {
		return nil, nil, err
	} else if l.locate([]span{{prefix, true}}).lost {
		return nil, nil, errLost
	}
	return l.inConsul(prefix), pinned, nil
}

// History returns source with all queries checked against the table. The history of an adopted folder
// begins with its switch: ringkv's records say that it was empty before, and an undo would delete it.
func (m *Migration) History(source history.Source) history.Source { return guardedHistory{m, source} }

// wasAdopted reports whether some keys of s have come from Consul, whatever -from-consul says now.
func (m *Migration) wasAdopted(s span) bool {
	l := m.last.Load()
	return l != nil && !l.locate([]span{s}).adopted.IsZero()
}

type guardedHistory struct {
	m      *Migration
	source history.Source
}

func (g guardedHistory) Changes(ctx context.Context, q past.Query) (
	lines []past.Line, next *past.Place, err error,
) {
	s := span{q.Key, false}
	if q.Key == "" {
		s = span{q.Prefix, true}
	}
	if err := g.m.admit(ctx); err != nil {
		return nil, nil, err
	} else if !g.m.covers(s) && !g.m.wasAdopted(s) {
		return g.source.Changes(ctx, q)
	}
	err = g.m.guard(ctx, []span{s}, reading, func(a *attempt) (err error) {
		if a.lost || !a.ringkv {
			return cmp.Or(a.refusal(), error(errInConsul))
		}
		lines, next, err = g.source.Changes(ctx, q)
		old, tooOld := errors.AsType[*past.TooOld](err)
		endsEarlier := err == nil || tooOld && !old.Since.IsZero() && old.Since.Before(a.adopted)
		if endsEarlier && !a.adopted.IsZero() && record.At(a.adopted).After(q.From) {
			return &past.TooOld{Since: a.adopted}
		}
		lines = slices.DeleteFunc(lines,
			func(l past.Line) bool { return !g.m.owns(a.layout, inRingkv, l.Key) })
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	return lines, next, nil
}
