package consulkv

import (
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
)

const (
	maxReads  = 64      // values that a list reads at a time
	readAhead = 8 << 20 // approximate bound on the bytes of those values
)

// A reader shows the records of a streamed list, in order. Small values come with the pages of the
// list. The others are read some at a time.
type reader struct {
	*lister
	show func(record.Record) error
	most int // maximum number of concurrent reads
	size int // size of the last value, as an estimate for the next ones
}

// showAll calls show with what the keys hold. Keys without a value are left out.
func (r *reader) showAll(keys []coordinator.Listed) error {
	for len(keys) > 0 {
		if rec := keys[0].Record; rec != nil {
			if err := r.show(*rec); err != nil {
				return err
			}
			keys = keys[1:]
			continue
		}
		shown, err := r.read(keys[:min(len(keys), r.most, 1+readAhead/max(r.size, 1))])
		if err != nil {
			return err
		}
		keys = keys[shown:]
	}
	return nil
}

// read reads some keys at once, and shows what they hold. It stops where there is no room for a
// value, and returns how many keys are done.
func (r *reader) read(keys []coordinator.Listed) (int, error) {
	values, full := make([]record.Record, len(keys)), make([]error, len(keys))
	var room atomic.Int64
	defer func() { r.values.Give(int(room.Load())) }()
	reads, ctx := errgroup.WithContext(r.ctx)
	for i, k := range keys {
		if k.Record != nil {
			values[i] = *k.Record
			continue
		}
		reads.Go(func() error {
			rec, err := r.Store.Get(ctx, k.Key, consistent)
			if err == nil && rec.Ordered() && r.mustBeOrdered() { // it has been locked since the first pass
				return errOrdered
			}
			if full[i] = r.values.Take(len(rec.Value)); full[i] == nil {
				room.Add(int64(len(rec.Value)))
				values[i] = rec
			}
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return 0, err
	}
	for i, rec := range values {
		switch {
		case full[i] != nil && len(keys) == 1 && r.valueBytes == 0:
			return 0, full[i]
		case full[i] != nil: // other values of this list may take the room: read fewer at a time
			r.most = max(len(keys)/2, 1)
			r.dropValues()
			return i, nil
		}
		r.size = len(rec.Value)
		if rec.Exists() {
			if err := r.show(rec); err != nil {
				return i, err
			}
		}
	}
	return len(keys), nil
}
