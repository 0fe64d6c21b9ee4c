package kv

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"ringkv/gateway/core/coordinator"
)

// PageSize is how many keys a Scanner asks for at a time.
const PageSize = 1000

// A Scanner pages through the keys that have a prefix, in order. Each page is read at another moment. The
// caller may change Options and Limit between two pages.
type Scanner struct {
	From    Lister
	Prefix  string
	After   string // the next page begins behind this key
	Options coordinator.ReadOptions
	Limit   int // keys of the next page at most; 0 for PageSize

	Omit  func(key string) bool                          // selects keys that pages leave out; may be nil
	Check func(ctx context.Context, keys []string) error // authorizes the others; may be nil
}

// Pages yields the pages, and ends after the last one or an error.
func (s *Scanner) Pages(ctx context.Context) iter.Seq2[coordinator.Page, error] {
	return func(yield func(coordinator.Page, error) bool) {
		for {
			page, err := s.From.List(ctx, s.Prefix, s.After, cmp.Or(s.Limit, PageSize), s.Options)
			if s.Omit != nil {
				page.Keys = slices.DeleteFunc(page.Keys, func(k coordinator.Listed) bool { return s.Omit(k.Key) })
			}
			if err == nil && s.Check != nil {
				if err = s.Check(ctx, coordinator.Keys(page.Keys)); err != nil {
					page = coordinator.Page{}
				}
			}
			if s.After = page.Next; !yield(page, err) || err != nil || page.Next == "" {
				return
			}
		}
	}
}

// DryRun returns the error with which Pages would end now, and leaves the Scanner where it is.
func (s Scanner) DryRun(ctx context.Context) (err error) {
	s.Options.Values = false
	for _, err = range s.Pages(ctx) {
	}
	return err
}

// Seek has the next page leave out the keys up to after, unread. It never goes back.
func (s *Scanner) Seek(after string) { s.After = max(s.After, after) }

// SizeOf returns about how many bytes of memory the names of some keys take, and their records.
func SizeOf(keys []coordinator.Listed) (names, records int) {
	const listedBytes, recordBytes = 40, 144 // sizes of the two structs
	for _, k := range keys {
		if names += listedBytes + len(k.Key); k.Record != nil {
			records += recordBytes + len(k.Record.Value)
		}
	}
	return names, records
}
