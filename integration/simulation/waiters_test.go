package simulation

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/watch"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// firstWaiter is the client number of the first waiter. Waiters come behind users and the judge.
const firstWaiter = users + 2

// A waiter is a client that always waits until a key, or the list of all keys, is different from
// what it got last. It takes another gateway now and then.
type waiter struct {
	w      *world
	client int
	key    string   // empty for all keys
	kind   listKind // how it lists all keys
	polls  bool     // it asks again and again, and doesn't wait
	index  string   // of its last answer from /v1/kv/
	rng    *rand.Rand

	mu   sync.Mutex // guards last
	last content
}

// content is what a waiter knows: it's what the index in Consul's API stands for.
type content struct {
	version record.Version // of the key, zero if it has no value
	list    watch.Summary
	names   string // of a list with a separator
}

func summaryOf(keys []coordinator.Listed) (list watch.Summary) {
	for _, k := range keys {
		list.Add(k.Key, k.Version)
	}
	return list
}

func contentOf(rec record.Record) (c content) {
	if rec.Exists() {
		c.version = rec.Known()
	}
	return c
}

// newWaiters returns some waiters for keys and for the list. If the run has all slots, one list is
// enough: it looks at each slot.
func newWaiters(w *world) (all []*waiter) {
	rng := w.random("waiters")
	keys := []string{""}
	for range 3 {
		keys = append(keys, w.plan.keys[rng.IntN(len(w.plan.keys))])
	}
	for i, key := range keys {
		all = append(all, &waiter{w: w, client: firstWaiter + i, key: key, kind: cached, rng: fork(rng)})
	}
	if w.plan.slots != nil {
		for _, u := range []*waiter{{kind: paged}, {kind: separated}, {kind: cached, polls: true}, {kind: streamed}} {
			u.w, u.client, u.rng = w, firstWaiter+len(all), fork(rng)
			all = append(all, u)
		}
	}
	return all
}

// run waits for one change after the other, until ctx is done.
func (u *waiter) run(ctx context.Context) {
	if u.kind == streamed {
		u.w.follow(ctx, u.rng, "", u.judgeBatch)
		return
	}
	// A client that stays away for a second can't know what came meanwhile: see wantAllTold.
	for sleep(ctx, min(exponential(u.rng, 100*time.Millisecond), time.Second/2)) == nil {
		g := u.w.gateways[u.rng.IntN(len(u.w.gateways))]
		for u.wait(ctx, g) && !u.polls && u.rng.IntN(4) > 0 {
		}
	}
}

// wait waits for one change, and reports whether the gateway has told of it.
func (u *waiter) wait(ctx context.Context, g *gateway) bool {
	t := g.target()
	if t == nil {
		return false
	}
	next, err := u.next(ctx, t)
	if ctx.Err() != nil || err != nil {
		return false
	}
	u.w.trace.note(g.name, "tells client %d of %q: %+v", u.client, u.key, next)
	u.w.count(&u.w.told)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.last = next
	return true
}

// next returns the next content that differs from the last.
func (u *waiter) next(ctx context.Context, t *target) (next content, err error) {
	last := u.knows()
	if u.key == "" {
		return u.nextList(ctx, t, last)
	}
	op := u.w.history.Begin(u.client, oracle.Get, u.key, "")
	rec, err := t.changes.Key(ctx, u.key, func(r record.Record) bool {
		return contentOf(r) != last
	})
	if !u.w.awaitAwake(t) {
		err = errAway
	}
	if err == nil {
		op.End(oracle.OK, answerOf(rec))
	}
	return contentOf(rec), err
}

// nextList is next for all keys. Each key of an answer with values counts as a read.
func (u *waiter) nextList(ctx context.Context, t *target, last content) (next content, err error) {
	var keys []coordinator.Listed
	var reads []oracle.Running
	index := ""
	switch u.kind {
	case paged:
		next.list, err = t.changes.List(ctx, allKeys, func(s watch.Summary) bool { return s != last.list })
	case separated:
		var names []string
		index, err = getList(ctx, t, "keys&separator="+u.w.plan.separator()+"&index="+u.index, &names)
		next.names = strings.Join(names, " ")
	case cached:
		for _, key := range u.w.plan.keys {
			reads = append(reads, u.w.history.Begin(u.client, oracle.Get, key, ""))
		}
		keys, index, err = u.w.getFolder(ctx, t, u.index)
		next.list = summaryOf(keys)
	}
	if !u.w.awaitAwake(t) {
		err = errAway
	}
	if err != nil {
		for _, read := range reads {
			read.End(oracle.Failed, oracle.Answer{Detail: err.Error()})
		}
		return next, err
	}
	if !u.polls {
		u.index = index
	}
	found := u.w.listed(keys)
	for i, read := range reads {
		read.End(oracle.OK, found[u.w.plan.keys[i]])
	}
	return next, nil
}

func (u *waiter) knows() content {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.last
}

// wantAllTold fails unless all waiters know within so long what is there. Nobody writes any more.
func (w *world) wantAllTold(within time.Duration) {
	ctx, cancel := w.boundedContext()
	defer cancel()
	co := w.gateways[0].target().co
	keys, err := listAll(ctx, co, 1000, coordinator.ReadOptions{})
	end := time.Now().Add(within)
	for _, u := range w.waiters {
		want := content{list: summaryOf(keys)}
		if u.kind == separated {
			want = content{names: w.plan.subfolders(keys)}
		}
		if u.key != "" {
			var rec record.Record
			rec, err = co.Get(ctx, u.key, coordinator.ReadOptions{})
			want = contentOf(rec)
		}
		if err != nil {
			w.fail("all is well again, but %v", err)
			return
		}
		for u.knows() != want && time.Now().Before(end) {
			time.Sleep(20 * time.Millisecond)
		}
		if got := u.knows(); got != want {
			w.fail("client %d waits for changes of %q. After %v it knows %+v, want %+v",
				u.client, u.key, within, got, want)
		}
	}
}
