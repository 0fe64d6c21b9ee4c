package stream

import (
	"context"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/cdc"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/handlers/internal/digests"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file serves ?compare and ?resend, by which a mirror finds and repairs what its copy lacks. History is ordered by
// timestamps, and a write may take effect any time after its timestamp. So each catch-up is followed by a lap over all keys:
//
//	read a range ──► read the changes, which also update the range's sums ──► end the batch with the Digest
//
// The copy then has exactly that Digest, however busy the folder is. While the feeds last they name late writes too, so the
// laps after lapInterval are only a safety net. For the same reason, a later stream needs no lap if its feeds go on at the
// ?bookmark of a batch that has come after one.

const (
	lapInterval = 12 * time.Hour
	// A range ends at so many keys or bytes. That is enough for its Digest to cost under 2 % of it.
	rangeKeys  = 1 << 14
	rangeBytes = 2 << 20
	// The pause after a range is a multiple of the time that it took. A mirror waits for the lap after a catch-up. With
	// ?unpaced a person does, so that lap has no pauses.
	catchUpPauses = 1
	routinePauses = 9
	// expiryMargin covers the mirror's lag, and the difference between the clusters' clocks.
	expiryMargin = time.Minute
)

// A comparison is the state of a stream's laps.
type comparison struct {
	after     []byte    // the next range begins behind this key
	due       time.Time // of the next range; zero before the first catch-up
	owesLap   bool      // a catch-up has come after the start of this lap
	isRoutine bool      // no catch-up has come since the last lap
	isUnpaced bool
	open      *openRange
}

func newComparison(req request) comparison {
	c := comparison{after: req.compareAfter, isUnpaced: req.isUnpaced}
	if req.bookmark != nil { // unless a catch-up comes, the stream goes on as the bookmark's would have
		c.due, c.isRoutine = time.Now().Add(lapInterval), true
	}
	return c
}

// isUrgent reports whether a lap is under way that must not pause.
func (c *comparison) isUrgent() bool { return c.isUnpaced && !c.isRoutine }

// An openRange is a range whose Digest ends the present batch.
type openRange struct {
	checkpoint.Range
	folder digests.Folder
	sums   map[uint64]checkpoint.Sum // by the hash of each key's name
	took   time.Duration
}

// noteCatchUp makes a whole lap follow. It drops the open range, which a stream that waits for its turn must not hold.
func (c *comparison) noteCatchUp() {
	c.due, c.owesLap, c.isRoutine, c.open = time.Now(), len(c.after) > 0, false, nil
}

// noteRecord takes a record that the client gets.
func (c *comparison) noteRecord(rec record.Record) {
	if c.open != nil && c.open.Has(rec.Key) {
		c.open.sums[xxhash.Sum64String(rec.Key)] = c.open.folder.SumOf(rec)
	}
}

// closeRange returns the Digest of the open range, or nil if there is none.
func (c *comparison) closeRange() *checkpoint.Digest {
	r := c.open
	if r == nil {
		return nil
	}
	digest := &checkpoint.Digest{Range: r.Range, ExpiresAfter: r.folder.ExpiresAfter}
	for _, sum := range r.sums {
		digest.Add(sum)
	}
	pause := catchUpPauses * r.took
	switch {
	case c.isRoutine:
		pause = routinePauses * r.took
	case c.isUrgent():
		pause = 0
	}
	if len(r.UpTo) == 0 {
		if !c.owesLap {
			pause, c.isRoutine = lapInterval, true
		}
		c.owesLap = false
	}
	c.after, c.due, c.open = r.UpTo, time.Now().Add(pause), nil
	return digest
}

// openRangeIfDue reads the next range of the lap.
func (p *pagedStream) openRangeIfDue(ctx context.Context) error {
	began := time.Now()
	if !p.compares || p.comparison.due.IsZero() || began.Before(p.comparison.due) {
		return nil
	}
	r := &openRange{After: p.comparison.after, sums: map[uint64]checkpoint.Sum{},
		folder: digests.Folder{Name: p.folder, Exclude: p.exclude, ExpiresAfter: p.router.Now().Add(expiryMargin).Unix()}}
	var bytes int64
	reader := digests.Reader{Store: p.store.Stored, Client: p.client, Memory: p.memory}
	err := reader.Each(ctx, r.folder, r.Range, func(key string, sum checkpoint.Sum) bool {
		r.sums[xxhash.Sum64String(key)] = sum
		bytes += sum.Bytes
		if len(r.sums) >= rangeKeys || bytes >= rangeBytes {
			r.UpTo = []byte(key)
		}
		return r.UpTo == nil
	})
	r.took, p.comparison.open = time.Since(began), r
	return err
}

// resendRanges sends the ranges of ?resend as pages. The catch-up from the cursor follows, and has the later changes.
func (p *pagedStream) resendRanges(ctx context.Context, folder authz.Prefix, from cdc.Position) error {
	if len(p.resend) == 0 {
		return nil
	}
	defer p.endTurn()
	if err := p.beginTurn(ctx); err != nil {
		return err
	}
	all, err := p.store.Stored.Whole(ctx, folder.FailingWith(cdc.ErrDenied))
	for _, keys := range p.resend {
		if err == nil {
			err = p.resendRange(ctx, all, keys, from)
		}
	}
	return err
}

func (p *pagedStream) resendRange(ctx context.Context, all authz.Whole, keys checkpoint.Range, from cdc.Position) error {
	fetcher := p.store.Stored.NewFetcher(p.memory, authz.FetchOptions{Copies: cdc.ValueCopies})
	last, bytes := string(keys.After), 0
	beginPage := func() error { return writeLine(p, pageLine{Page: true, After: []byte(last), Resent: true}) }
	nextPage := func() error {
		bytes = 0
		if err := p.EndPart(ctx, from, last); err != nil {
			return err
		}
		return beginPage()
	}
	if err := beginPage(); err != nil {
		return err
	}
	for page, err := range all.PagesWithValues(ctx, last) {
		if err != nil {
			return err
		}
		isLast := page.Len() > 0 && !keys.Has(page.Name(page.Len()-1))
		for batch, err := range fetcher.Batches(ctx, page.DeleteFunc(func(key string) bool { return !keys.Has(key) })) {
			if err != nil {
				return err
			}
			for _, k := range batch {
				rec := *k.Record
				if !rec.Exists() { // it was deleted after the list
					continue
				}
				if bytes >= cdc.PartBytes {
					if err := nextPage(); err != nil {
						return err
					}
				}
				rec.Key, rec.Type = k.Key, strings.TrimPrefix(rec.Type, wire.NoType)
				last, bytes = strings.Clone(k.Key), bytes+len(rec.Key)+len(rec.Value)
				if err := p.Record(rec); err != nil {
					return err
				}
			}
		}
		if err := p.Yield(ctx, 0); err != nil {
			return err
		}
		if isLast {
			break
		}
	}
	return p.EndPart(ctx, from, string(keys.UpTo))
}
