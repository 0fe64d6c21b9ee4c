package authz

import (
	"context"
	"iter"

	"ringkv/gateway/core/kv"
)

// A Whole pages through all keys of a Prefix, and fails if the client lacks the permission on one. It leaves out the
// keys that no token opens, and for the permission Write, those that only nodes and gateways write.
type Whole struct {
	scan     kv.Scanner
	writable bool
}

// Whole returns a Whole once a dry run has authorized all keys, so that an operation fails before it has sent or changed
// anything. The dry run covers the whole prefix, wherever the client wants to begin. Otherwise the client could find
// the name of a denied key by bisection of its cursor.
func (r *Reader) Whole(ctx context.Context, p Prefix) (Whole, error) {
	w := r.newWhole(p)
	if !p.IsCovered(ctx) {
		if err := w.scan.DryRun(ctx); err != nil {
			return Whole{}, err
		}
	}
	return w, nil
}

func (r *Reader) newWhole(p Prefix) Whole {
	has := IsListed
	if p.permission == Write {
		has = IsDeleted
	}
	return Whole{writable: p.permission == Write, scan: kv.Scanner{From: r.from, Prefix: p.name,
		Omit: func(name string) bool { return !has(p.name, name) || p.client.isPrivate(name) }, Check: p.check}}
}

// Pages yields the keys without their values, and ends after the last page or an error.
func (w Whole) Pages(ctx context.Context) iter.Seq2[List, error] {
	return func(yield func(List, error) bool) {
		for page, err := range w.scan.Pages(ctx) {
			if err != nil {
				page.Keys = nil
			}
			if !yield(List{page.Keys, w.writable}, err) {
				return
			}
		}
	}
}

// From returns a Whole that reads the same keys from r.
func (w Whole) From(r *Reader) Whole {
	w.scan.From = r.from
	return w
}

// Sizes returns a Whole whose PagesWithValues may bring the size of a value in its place: see record.Record.Size.
func (w Whole) Sizes() Whole {
	w.scan.Options.Sizes = true
	return w
}

// PagesWithValues is Pages for the keys behind after, and brings their small values along.
func (w Whole) PagesWithValues(ctx context.Context, after string) iter.Seq2[List, error] {
	w.scan.After, w.scan.Options.Values = after, true
	return w.Pages(ctx)
}
