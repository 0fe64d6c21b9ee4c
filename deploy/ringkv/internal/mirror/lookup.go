package mirror

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/ringkv/internal/client"
	"ringkv/deploy/ringkv/internal/input"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/hashring/base/keyname"
)

// This file reads the changed keys in the copy, many with each request. In a large batch, those reads overlap the steps:
//
//	steps       │ chunk 1          │ chunk 2          │
//	look-ups    │ keys of chunk 2  │ keys of chunk 3  │

const (
	// These bound the concurrent requests for many keys, and those for one.
	lookUpsAtOnce     = 2
	singleReadsAtOnce = 16
)

// lookUp sets the before of each change.
func (r *run) lookUp(ctx context.Context, b *batch, changes []*change) error {
	var keys []string
	for _, c := range changes {
		if _, isRead := b.readAhead[c.key]; !isRead {
			keys = append(keys, c.key)
		}
	}
	found, err := r.readEntries(ctx, keys)
	if err != nil {
		return err
	}
	for _, c := range changes {
		c.before = cmp.Or(b.readAhead[c.key], found[c.key]) // only one of them has the key
	}
	return nil
}

// whileReadingAhead calls store, which writes a chunk. Meanwhile it reads the keys of the batch's next parts.
func (r *run) whileReadingAhead(ctx context.Context, b *batch, chunk []*change, store func() error) error {
	keys := r.upcomingKeys(b)
	// The entries of the chunk's keys are about to change, and a read could abort their step.
	for _, c := range chunk {
		delete(keys, c.key)
		delete(b.readAhead, c.key)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var found map[string]entry
	var reading sync.WaitGroup
	reading.Go(func() {
		found, _ = r.readEntries(ctx, slices.Collect(maps.Keys(keys))) // after an error, lookUp reads the keys
	})
	err := store()
	if err != nil {
		cancel()
	}
	reading.Wait()
	maps.Copy(b.readAhead, found)
	return err
}

// upcomingKeys returns the keys of about one chunk that the next parts of a batch will have to look up.
func (r *run) upcomingKeys(b *batch) map[string]bool {
	keys := map[string]bool{}
	if b.endsBatch || b.hasPages || b.target.isOpen() { // an export brings the keys of pages and sweeps
		return keys
	}
	var bytes int64
	for i := 1; bytes < 2*chunkBytes; i++ { // the first part is the present one
		if i == len(r.backlog) && bytes < chunkBytes {
			r.backlog = append(r.backlog, r.queue.takeQueued()...)
		}
		if i >= len(r.backlog) {
			break
		}
		p := r.backlog[i]
		if p.page != nil {
			break
		}
		for key := range p.changes {
			if _, isRead := b.readAhead[key]; !isRead {
				keys[key] = true
			}
		}
		if p.endsBatch {
			break
		}
		bytes += p.weight()
	}
	return keys
}

// readEntries returns what the copy has under some keys, or nil and an error. It may run beside the other methods.
func (r *run) readEntries(ctx context.Context, keys []string) (map[string]entry, error) {
	// The source may have deleted a key that the target can't have.
	keys = slices.DeleteFunc(keys, func(key string) bool { return keyname.Check(key) != nil })
	slices.Sort(keys)
	entries := make([]entry, len(keys))
	var err error
	isTogether := len(keys) > 1 && !r.readsSingly
	if isTogether {
		err = r.readTogether(ctx, keys, entries)
	}
	// A proxy may limit the routes or the length of a URL, and a gateway of 0.13 doesn't know the request.
	if isRejection(err) && !client.FailureOf(err).Transient {
		r.readsSingly = true
	}
	if !isTogether || r.readsSingly {
		err = r.readSingly(ctx, keys, entries)
	}
	if err != nil {
		return nil, err
	}
	found := make(map[string]entry, len(keys))
	for i, key := range keys {
		found[key] = entries[i]
	}
	return found, nil
}

var errOtherKeys = fmt.Errorf("%w: it has other keys than were asked for", client.ErrUnreadable)

// readTogether sets the entry of each of the sorted keys.
func (r *run) readTogether(ctx context.Context, keys []string, entries []entry) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(lookUpsAtOnce)
	for done := 0; done < len(keys); {
		q, first := checkpoint.NewLookUp(r.Folder, keys[done:]), done
		done += len(q.Names)
		group.Go(func() error {
			var found checkpoint.Entries
			request := client.Request{Path: "/mirrors/" + r.Folder, Query: q.Parameters()}
			if _, err := r.Target.FetchJSON(ctx, request, &found); err != nil {
				return err
			}
			if len(found.Keys) != len(q.Names) {
				return errOtherKeys
			}
			for i, e := range found.Keys {
				if e.Key != keys[first+i] {
					return errOtherKeys
				}
				entries[first+i] = withoutKey(e)
			}
			return nil
		})
	}
	return group.Wait()
}

// readSingly is readTogether with a request for each key.
func (r *run) readSingly(ctx context.Context, keys []string, entries []entry) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(singleReadsAtOnce)
	for i, key := range keys {
		group.Go(func() (err error) {
			entries[i], err = r.readEntry(ctx, key)
			return err
		})
	}
	return group.Wait()
}

func (r *run) readEntry(ctx context.Context, key string) (entry, error) {
	resp, err := r.Target.Fetch(ctx, client.Request{Path: "/export", Query: url.Values{"key": {key}}})
	if err != nil {
		return entry{}, err
	}
	defer resp.Body.Close()
	line, err := io.ReadAll(io.LimitReader(resp.Body, input.MaxLine))
	if err != nil {
		return entry{}, client.Truncated(err)
	}
	if len(line) == 0 {
		return entry{}, nil
	}
	rec, err := parseValue(line)
	if err == nil && rec.Key != key {
		err = errOtherKeys
	}
	return entryOf(rec), err
}
