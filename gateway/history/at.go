package history

import (
	"context"
	"math"
	"net/http"
	"strings"
	"time"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/gateway/watch"
)

const atPath = "/at/"

// mountAt has the handlers of the present serve the past: they get a store that reads it. Which
// moment that is, each request says in its path.
func (s *server) mountAt() {
	r := s.router.Below(atPath, "TIME")
	r.Routes = r.With(mark)
	then := &store{server: s}
	httpapi.MountReads(r, reader{then}, func(r *http.Request) time.Time {
		at, _ := momentOf(r.Context()) // the store has read it already
		return at.Time()
	})
	consulkv.Mount(r, consulkv.Options{Store: then, Watcher: waiter{then}, Datacenter: s.Datacenter,
		ReadOnly: "the past stays as it was. To write, take /at/TIME out of CONSUL_HTTP_ADDR"})
	r.Open.Rest("/v1", isConsuls, refuseConsuls)
}

// momentOf returns the moment that the path of a request names.
func momentOf(ctx context.Context) (record.Version, error) {
	return parseMoment(decoded(strings.TrimPrefix(httpapi.Base(ctx), atPath)))
}

// mark lets people and caches tell an answer from one of the present.
func mark(w http.ResponseWriter, r *http.Request) error {
	if at, err := momentOf(r.Context()); err == nil {
		w.Header().Set("Ringkv-At", at.Moment().Format(time.RFC3339Nano))
	}
	w.Header().Set("Cache-Control", "no-store")
	return nil
}

// isConsuls reports whether a request is for Consul's API. If CONSUL_HTTP_ADDR ends in a slash, its
// clients ask for //v1/kv/a.
func isConsuls(r *http.Request) bool {
	return strings.HasPrefix(strings.TrimLeft(r.URL.Path, "/"), "v1/")
}

// refuseConsuls answers for the rest of that API. Consul would show the present, and a 404 would
// tell its clients that a key wasn't there.
func refuseConsuls(http.ResponseWriter, *http.Request) error {
	return fail(httpapi.NotSupported, "below /at/TIME there is only /v1/kv/. If you ask for that, "+
		"CONSUL_HTTP_ADDR must not end in a slash")
}

// A store has the keys as they were at the moment of a request.
type store struct {
	*server
	consulkv.Store // nil: nobody changes the past
}

// moment returns the moment of a request for a key, or for all that begin with it.
func (s *store) moment(ctx context.Context, key string) (record.Version, error) {
	if err := s.checkPlace(key); err != nil {
		return record.Version{}, err
	}
	return momentOf(ctx)
}

// Get implements consulkv.Store.
func (s *store) Get(ctx context.Context, key string, _ coordinator.ReadOptions) (
	record.Record, error,
) {
	at, err := s.moment(ctx, key)
	if err != nil {
		return record.Record{}, err
	}
	return s.was(ctx, key, at)
}

// A reader says that a key had no value in words that don't sound like the present.
type reader struct{ *store }

// Get implements httpapi.Reader.
func (r reader) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (
	record.Record, error,
) {
	rec, err := r.store.Get(ctx, key, opt)
	if err == nil && !rec.Exists() {
		err = fail(httpapi.NotFound, "this key had no value at that time")
	}
	return rec, err
}

// readAhead is how many bytes of values come with a list, about. The others are read one by one.
const readAhead = 8 << 20

// waitingBytes is how much of a page a list may hold while it waits for another turn. With more, it
// keeps its turn until the page is complete, so that memory doesn't grow with the number waiting.
const waitingBytes = 16 << 10

// List implements consulkv.Store.
func (s *store) List(ctx context.Context, prefix, after string, limit int,
	opt coordinator.ReadOptions) (page coordinator.Page, err error) {
	at, err := s.moment(ctx, prefix)
	if err != nil {
		return page, err
	}
	q := past.Query{Prefix: prefix, After: behind(after), From: at, To: at, Most: limit,
		Values: opt.Values}
	var release func() // of this list's turn; nil while it has none
	defer func() {
		if release != nil {
			release()
		}
	}()
	for size := 0; ; {
		if release == nil {
			if release, err = s.turn(ctx, &q); err != nil {
				return page, err
			}
		}
		lines, next, err := s.Source.Changes(ctx, q)
		if err != nil {
			return page, explain(err)
		}
		for i, l := range lines {
			if l.Deleted {
				continue
			}
			rec := recordOf(l)
			listed := coordinator.Listed{Key: l.Key, Version: rec.Known()}
			if q.Values && !l.Damaged {
				listed.Record = &rec
			}
			size += sizeOf(lines[i : i+1])
			page.Keys = append(page.Keys, listed)
		}
		switch n := len(page.Keys); {
		case n > limit:
			page.Keys, page.Next = page.Keys[:limit], page.Keys[limit-1].Key
			return page, nil
		case next == nil:
			return page, nil
		case n == limit:
			page.Next = next.Key
			return page, nil
		}
		q.After, q.Values = *next, q.Values && size < readAhead
		q.Most = min(2*q.Most, pageSize) // there may be many deleted keys in between
		if size <= waitingBytes {
			release()
			release = nil
		}
	}
}

// behind is the place behind all lines of a key. No key is empty.
func behind(key string) (p past.Place) {
	if key != "" {
		p = past.Place{Key: key, Version: record.Version{HLC: math.MaxUint64, Writer: math.MaxUint64}}
	}
	return p
}

// A waiter keeps clients that wait for a change for as long as they want to wait: the past doesn't
// change. Otherwise they would ask again without a pause.
type waiter struct{ *store }

// Key implements consulkv.Watcher.
func (w waiter) Key(ctx context.Context, key string, _ func(record.Record) bool) (
	record.Record, error,
) {
	if err := w.wait(ctx, key); err != nil {
		return record.Record{}, err
	}
	return w.Get(context.WithoutCancel(ctx), key, coordinator.ReadOptions{})
}

// List implements consulkv.Watcher. Nobody needs the summary.
func (w waiter) List(ctx context.Context, prefix string, _ func(watch.Summary) bool) (
	s watch.Summary, err error,
) {
	return s, w.wait(ctx, prefix)
}

func (w waiter) wait(ctx context.Context, key string) error {
	_, err := w.moment(ctx, key)
	if err == nil {
		<-ctx.Done()
	}
	return err
}
