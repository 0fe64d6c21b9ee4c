package simulation

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/handlers/stream/streamtest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// This file has the clients of /watch/. Each batch counts as a read of the whole copy, which began at the time in its
// end line. Gateways take that time from the true clock here.

// A streamEffort counts batches, and among them snapshots and the differences that a cursor got.
type streamEffort struct{ batches, snapshots, resumed int }

// A lineWriter passes each line of a response on as soon as it is written.
type lineWriter struct {
	*httptest.ResponseRecorder
	take func(line []byte)
}

func (l lineWriter) Write(b []byte) (int, error) {
	l.Body.Write(b)
	for bytes.IndexByte(l.Body.Bytes(), '\n') >= 0 {
		line, _ := l.Body.ReadBytes('\n') // there is one
		l.take(line)
	}
	return len(b), nil
}

// follow keeps a copy of a folder until ctx is done, and calls judge after each batch. It resumes at the next gateway
// after an error, and now and then hangs up, also in the middle of a batch.
func (w *world) follow(ctx context.Context, rng *rand.Rand, folder string,
	judge func(t *target, c *streamtest.Copy, call int64)) {
	var c streamtest.Copy
	for n := 0; sleep(ctx, min(exponential(rng, 100*time.Millisecond), time.Second/4)) == nil; n++ {
		g := w.gateways[n%len(w.gateways)]
		t := g.target()
		if t == nil {
			continue
		}
		open, hangUp := context.WithCancel(t.by.ctx)
		stop, asked, first := context.AfterFunc(ctx, hangUp), w.history.Now(), true
		answer := lineWriter{httptest.NewRecorder(), func(line []byte) {
			if open.Err() != nil || !w.awaitAwake(t) || (!first && rng.IntN(20) == 0) {
				hangUp()
				return
			}
			applied, err := c.Add(line)
			if err != nil && !errors.Is(err, streamtest.ErrEnded) {
				w.fail("the stream of %q at %s: %v", folder, g.name, err)
			} else if applied {
				w.countBatch(&c, first)
				const slack = 10 * time.Microsecond // the history's times run ahead while fake time stands still
				judge(t, &c, max(asked, w.history.Now()-int64(time.Since(c.End.Time)+slack)))
				first = false
			}
		}}
		t.api.ServeHTTP(answer, httptest.NewRequestWithContext(open, http.MethodGet,
			"/watch/"+folder+"?cursor="+c.Resume()+pick(rng, "", "&snapshot"), nil))
		stop()
		hangUp()
		tooLarge := answer.Code == http.StatusRequestEntityTooLarge && w.plan.cacheBytes != 0
		if answer.Code != http.StatusOK && answer.Code != http.StatusServiceUnavailable && !tooLarge {
			w.fail("the stream of %q at %s is answered with %d %s", folder, g.name, answer.Code, answer.Body)
		}
	}
}

func (w *world) countBatch(c *streamtest.Copy, first bool) {
	w.count(&w.streams.batches)
	if c.End.Snapshot {
		w.count(&w.streams.snapshots)
	}
	if first && len(c.Batch) > 0 && !c.Batch[0].Reset {
		w.count(&w.streams.resumed)
	}
}

func (w *world) versionIn(l streamtest.Line) (v record.Version) {
	if err := v.UnmarshalText([]byte(l.Version)); err != nil {
		w.fail("a stream has %+v: %v", l, err)
	}
	return v
}

// judgeBatch notes each key of the copy as a read.
func (u *waiter) judgeBatch(t *target, c *streamtest.Copy, call int64) {
	var keys []coordinator.Listed
	for _, key := range u.w.plan.keys {
		if l, has := c.Keys[key]; has {
			keys = append(keys, coordinator.Listed{Key: key, Version: u.w.versionIn(l),
				Record: &record.Record{Value: []byte(l.Value)}})
		}
	}
	found := u.w.listed(keys)
	for _, key := range u.w.plan.keys {
		u.w.history.BeginAt(call, u.client, oracle.Get, key).End(oracle.OK, found[key])
	}
	u.w.trace.note(t.by.m.name, "streams %d lines to client %d: %s", len(c.Batch), u.client, c.End.Cursor)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.last = content{list: summaryOf(keys)}
}

// follow notes each copy of a folder as a view of one moment.
func (b *bank) follow(ctx context.Context, folder string) {
	b.w.follow(ctx, b.w.random("follow "+folder), folder, func(t *target, c *streamtest.Copy, call int64) {
		var pairs api.KVPairs
		for key, l := range c.Keys {
			pairs = append(pairs, &api.KVPair{Key: key, Value: []byte(l.Value), ModifyIndex: b.w.versionIn(l).Index()})
		}
		b.note(t, &view{folder: folder, how: "the stream of " + folder, call: call, oneMoment: true}, pairs)
	})
}
