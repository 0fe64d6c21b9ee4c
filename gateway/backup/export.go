package backup

import (
	"bufio"
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/access"
	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/keyfile"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/poll"
)

const (
	maxReads  = 32      // values that are read at a time, where they don't come with the list
	readAhead = 8 << 20 // approximate limit on the bytes of those values

	memoryPollInterval = 20 * time.Millisecond // pause between attempts to reserve memory
)

// export serves a line for each key that has the requested prefix and sorts after the requested
// key. An error in the middle aborts the connection, so that no client takes a partial export for a
// complete one.
func (s *server) export(w http.ResponseWriter, r *http.Request) error {
	if err := s.exporting.Acquire(r.Context(), 1); err != nil {
		return err
	}
	defer s.exporting.Release(1)
	out := bufio.NewWriterSize(w, 64<<10)
	if err := s.eachRecord(w, r, func(rec record.Record) error {
		_, err := out.Write(keyfile.AppendLine(out.AvailableBuffer(), rec))
		return err
	}); err != nil {
		return err
	}
	return out.Flush()
}

// eachRecord calls add with each key that a request asks for, if the client may read them all.
func (s *server) eachRecord(w http.ResponseWriter, r *http.Request,
	add func(record.Record) error) error {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return httpapi.BadRequest.WithDetail("the query is not valid: " + err.Error())
	}
	if err := httpapi.RequireHTTP11(r); err != nil {
		return err
	}
	e := &exporter{server: s, add: add, reads: 1}
	if e.client, err = s.router.Client(r); err != nil {
		return err
	}
	prefix, after, ctx := q.Get("prefix"), q.Get("after"), r.Context()
	if e.checkKeys, err = e.client.AuthorizePrefix(ctx, access.Read, prefix, errHidden); err != nil {
		return err
	}
	if !e.client.Free() { // a backup that lacks keys would be worse than none
		nothing := func(context.Context, []coordinator.Listed) error { return nil }
		if err := e.eachPage(ctx, prefix, after, coordinator.ReadOptions{}, nothing); err != nil {
			return err
		}
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Cache-Control", "no-store")
	return e.eachPage(ctx, prefix, after, coordinator.ReadOptions{Values: true}, e.page)
}

// eachPage calls do with the keys of each page, if the client may read them all.
func (e *exporter) eachPage(ctx context.Context, prefix, after string, opt coordinator.ReadOptions,
	do func(context.Context, []coordinator.Listed) error) error {
	scan := kv.Scanner{From: e.source, Prefix: prefix, After: after, Options: opt}
	for page, err := range scan.Pages(ctx) {
		if err == nil {
			err = e.checkKeys(ctx, coordinator.Keys(page.Keys))
		}
		if err == nil {
			err = do(ctx, page.Keys)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// errHidden names no key: Consul, too, keeps the names from those who can't read them.
var errHidden = httpapi.Forbidden.WithDetail(
	"this token can't read all of these keys, and a part of them " +
		"could pass for the whole: send one that can, or name a prefix below which this one can")

type exporter struct {
	*server
	client    access.Client
	checkKeys access.KeyCheck
	add       func(record.Record) error
	reads     int // values to read at a time, so that they take readAhead or less
}

// page writes the keys of one page.
func (e *exporter) page(ctx context.Context, keys []coordinator.Listed) error {
	for len(keys) > 0 {
		records, err := e.read(ctx, keys)
		if err != nil {
			return err
		}
		all, largest := 0, 0
		for _, rec := range records {
			all, largest = all+len(rec.Value), max(largest, len(rec.Value))
		}
		// A line takes up to twice its value. The largest values must still get through, alone.
		memory := min(all+2*largest, int(e.values.MaxInflight))
		if err = e.values.Take(memory); err != nil && e.reads > 1 {
			e.reads = 1
			continue
		}
		// Wait for memory: aborting now would waste everything that was sent.
		for tries := maxWait / memoryPollInterval; err != nil; tries-- {
			if poll.Pause(ctx, memoryPollInterval); tries == 0 || ctx.Err() != nil {
				return err
			}
			err = e.values.Take(memory)
		}
		err = e.addAll(records)
		e.values.Give(memory)
		if err != nil {
			return err
		}
		keys = keys[len(records):]
		e.reads = min(1+readAhead/max(largest, 1), maxReads)
	}
	return nil
}

// read returns what the first of the keys hold. It reads the values that didn't come with the list.
func (e *exporter) read(ctx context.Context, keys []coordinator.Listed) ([]record.Record, error) {
	records, n := make([]record.Record, len(keys)), 0
	group, ctx := errgroup.WithContext(ctx)
	for missing := 0; n < len(keys); n++ {
		if listed := keys[n].Record; listed != nil && listed.Type != "" { // else its type is unknown
			records[n] = *listed
			records[n].Type = strings.TrimPrefix(listed.Type, wire.NoType)
			continue
		}
		if missing++; missing > e.reads {
			break
		}
		rec, key := &records[n], keys[n].Key
		group.Go(func() (err error) {
			*rec, err = e.source.Get(ctx, key, coordinator.ReadOptions{})
			return err
		})
	}
	return records[:n], group.Wait()
}

// addAll passes on each record that has a value.
func (e *exporter) addAll(records []record.Record) error {
	for _, rec := range records {
		if !rec.Exists() { // the key was deleted since it was listed
			continue
		}
		if err := e.add(rec); err != nil {
			return err
		}
	}
	return nil
}
