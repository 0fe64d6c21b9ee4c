package kv

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

const (
	// MaxReads is how many values a Fetcher reads at a time, unless its caller sets another number.
	MaxReads = 32
	// readAhead is about how many bytes those may have, judging by the values before them.
	readAhead = 8 << 20
)

// A Fetcher reads the values that didn't come with a page, several at a time. If they don't fit into the
// account, it reads fewer. For a single one it waits, and fails only after limits.MaxMemoryWait.
//
// One Fetcher serves all pages of a scan, since it learns the size of their values. Callers authorize the
// keys first.
type Fetcher struct {
	Get    func(ctx context.Context, key string) (record.Record, error)
	Copies int // how many times the size of a value is charged, to count its encoding
	Next   int // reads of the next batch
	Most   int // reads of any batch
	// Shed, if it is set, is called before a wait, to give back the other values that the account is charged
	// with. Otherwise requests could each hold what the others wait for.
	Shed func()

	mem     *limits.Account
	reduced int // replaces Most since memory was short, and doubles with each batch that fits; 0 before
}

// NewFetcher returns a Fetcher that reads from r. mem is nil if the caller keeps the values, and so charges
// them itself.
func NewFetcher(r Getter, opt coordinator.ReadOptions, mem *limits.Account) *Fetcher {
	return &Fetcher{Copies: 1, Most: MaxReads, mem: mem,
		Next: 2, // the first values may be of any size
		Get:  func(ctx context.Context, key string) (record.Record, error) { return r.Get(ctx, key, opt) }}
}

// Records yields the records of those keys that still have a value, in order. It clears keys.
func (f *Fetcher) Records(ctx context.Context, keys []coordinator.Listed) iter.Seq2[*record.Record, error] {
	return func(yield func(*record.Record, error) bool) {
		for batch, err := range f.Batches(ctx, keys) {
			if err != nil {
				yield(nil, err)
				return
			}
			for _, k := range batch {
				if k.Record.Exists() && !yield(k.Record, nil) {
					return
				}
			}
		}
	}
}

// Batches yields the keys in runs, each key with its Record, which may be a tombstone by now. A run is charged
// while the caller has it, and then cleared.
func (f *Fetcher) Batches(ctx context.Context, keys []coordinator.Listed) iter.Seq2[[]coordinator.Listed, error] {
	return func(yield func([]coordinator.Listed, error) bool) {
		for more := true; more && len(keys) > 0; {
			n, charged, err := f.fill(ctx, keys)
			if more = yield(keys[:n], err) && err == nil; charged > 0 {
				f.mem.Shrink(charged)
			}
			clear(keys[:n])
			keys = keys[n:]
		}
	}
}

// A fetch is the read of one value.
type fetch struct {
	index   int            // of its key
	rec     *record.Record // nil if there was no memory for it
	size    int
	charged int
}

// fill gives the first n keys their records.
func (f *Fetcher) fill(ctx context.Context, keys []coordinator.Listed) (n, charged int, err error) {
	var reads []fetch
	for ; n < len(keys) && (keys[n].Record != nil || len(reads) < f.Next); n++ {
		if keys[n].Record == nil {
			reads = append(reads, fetch{index: n})
		}
	}
	if len(reads) == 0 {
		return n, 0, nil
	}
	err = f.readAll(ctx, keys, reads)
	largest := 0
	for _, r := range reads {
		charged, largest = charged+r.charged, max(largest, r.size)
	}
	if err != nil {
		return 0, charged, err
	}
	if unfit := slices.IndexFunc(reads, func(r fetch) bool { return r.rec == nil }); unfit >= 0 {
		if f.reduced = max(len(reads)/2, 1); reads[unfit].index == 0 {
			f.mem.Shrink(charged)
			f.Next = f.reduced
			return f.fillFirst(ctx, keys, reads[0].size)
		}
		n, reads = reads[unfit].index, reads[:unfit]
	} else {
		f.reduced = min(2*f.reduced, f.Most)
	}
	for _, r := range reads {
		keys[r.index].Record = r.rec
	}
	f.Next = min(cmp.Or(f.reduced, f.Most), 1+readAhead/(largest+1))
	return n, charged, nil
}

// readAll reads some values at once. It drops each that doesn't fit as soon as it arrives.
func (f *Fetcher) readAll(ctx context.Context, keys []coordinator.Listed, reads []fetch) error {
	read := func(ctx context.Context, r *fetch) error {
		rec, err := f.Get(ctx, keys[r.index].Key)
		if r.size = len(rec.Value); f.mem != nil {
			cost := f.Copies * r.size
			if len(reads) == 1 {
				cost = f.mem.Cap(cost)
			}
			if f.mem.Grow(cost) != nil {
				return err
			}
			r.charged = cost
		}
		r.rec = &rec
		return err
	}
	if len(reads) == 1 { // as in each fenced write, which is spared a goroutine
		return read(ctx, &reads[0])
	}
	group, ctx := errgroup.WithContext(ctx)
	for i := range reads {
		group.Go(func() error { return read(ctx, &reads[i]) })
	}
	return group.Wait()
}

// fillFirst waits for the memory of the first key's value, and only then reads it again. So requests that
// wait hold no values.
func (f *Fetcher) fillFirst(ctx context.Context, keys []coordinator.Listed, size int) (n, charged int, err error) {
	if f.Shed != nil {
		f.Shed()
	}
	cost := f.mem.Cap(f.Copies * size)
	if err := f.mem.Wait(ctx, cost); err != nil {
		return 0, 0, err
	}
	rec, err := f.Get(ctx, keys[0].Key)
	if err != nil {
		return 0, cost, err
	}
	keys[0].Record = &rec
	return 1, cost, nil
}
