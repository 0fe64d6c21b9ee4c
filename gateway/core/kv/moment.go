package kv

import (
	"context"
	"errors"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
)

// This file has the Readers by which a response that doesn't come from the folder cache shows one moment. One that fits
// into memory is read by Repeat, and a longer one from AtCut.

// ErrTooLong says that a list can't be repeated until it is quiet, and needs AtCut.
var ErrTooLong = errors.New("the list is too long to be repeated")

// errNotQuiet ends a pass as soon as it is known to be in vain.
var errNotQuiet = errors.New("a key has changed during the list")

// Repeat calls read until all that it has read from its argument is of one moment. So read must begin anew each time, and
// send nothing. It must return the errors of its reads. readsValues says that it gets the values that pages lack.
func Repeat(ctx context.Context, from Reader, readsValues bool, read func(Reader) error) error {
	return coordinator.UntilQuiet(ctx, func(p *coordinator.Pass) (bool, error) {
		p.ReadsValues = readsValues
		err := read(passReader{from, p})
		if err != nil && !errors.Is(err, errNotQuiet) {
			return false, err
		}
		if err == nil && p.IsQuiet() {
			return true, nil
		}
		if p.IsTooLong() {
			return false, ErrTooLong
		}
		return false, nil
	})
}

// A passReader reads within one pass.
type passReader struct {
	from Reader
	pass *coordinator.Pass
}

// Get implements Getter.
func (r passReader) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	opt.Pass = r.pass
	rec, err := r.from.Get(ctx, key, opt)
	return rec, r.check(err)
}

// List implements Lister.
func (r passReader) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	opt.Pass = r.pass
	page, err := r.from.List(ctx, prefix, after, limit, opt)
	return page, r.check(err)
}

func (r passReader) check(err error) error {
	// Repeat would give up after such a pass, so it needn't note the rest of the folder's records.
	isLast := r.pass.IsTooLong() && !r.pass.IsQuiet()
	if err == nil && (r.pass.IsInVain() || isLast) {
		return errNotQuiet
	}
	return err
}

// AtCut returns a Reader that shows the keys with a prefix as they are now, however late it reads them. The error may be
// coordinator.ErrNoHistory.
func AtCut(ctx context.Context, from Reader, prefix string, history coordinator.History) (Reader, error) {
	cut, err := coordinator.NewCut(ctx, prefix, history, from.List)
	return cutReader{from, cut}, err
}

type cutReader struct {
	from Reader
	cut  *coordinator.Cut
}

// Get implements Getter.
func (r cutReader) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	opt.Cut = r.cut
	return r.from.Get(ctx, key, opt)
}

// List implements Lister.
func (r cutReader) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	opt.Cut = r.cut
	return r.from.List(ctx, prefix, after, limit, opt)
}
