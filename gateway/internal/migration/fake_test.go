package migration

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/gateway/watch"
	"ringkv/gateway/wire"
)

// fakeNodes are ringkv's keys in a map. A write is a ballot, which a later promise preempts.
type fakeNodes struct {
	mu       sync.Mutex
	clock    *record.Clock
	records  map[string]record.Record
	promised map[string]record.Version
	changed  chan struct{} // closed by the next write
}

// A fakeStore is one gateway's way to the nodes. Its events are "get KEY", "got KEY", "promise KEY" and
// "accept KEY".
type fakeStore struct {
	*fakeNodes
	event func(string) error
}

func (n *fakeNodes) held(key string) (record.Record, chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.records[key], n.changed
}

func (s fakeStore) Get(_ context.Context, key string, _ coordinator.ReadOptions) (record.Record, error) {
	if err := s.event("get " + key); err != nil {
		return record.Record{}, err
	}
	rec, _ := s.held(key)
	return rec, s.event("got " + key)
}

func (s fakeStore) Change(_ context.Context, key string, f func(record.Record) *record.Record) (
	before, after record.Record, err error,
) {
	for accepted := false; !accepted; {
		if err := s.event("promise " + key); err != nil {
			return before, after, err
		}
		s.mu.Lock()
		before = s.records[key]
		ballot := s.clock.Next(s.promised[key])
		s.promised[key] = ballot
		s.mu.Unlock()
		next := f(before)
		if next == nil {
			return before, before, nil
		}
		if err := s.event("accept " + key); err != nil {
			return before, after, err
		}
		after = *next
		after.Key, after.Version = key, ballot
		s.mu.Lock()
		if accepted = s.promised[key] == ballot; accepted {
			s.records[key] = after
			close(s.changed)
			s.changed = make(chan struct{})
		}
		s.mu.Unlock()
	}
	return before, after, s.event("accepted " + key)
}

func (s fakeStore) PutIf(ctx context.Context, rec record.Record, holds coordinator.Condition) (
	record.Version, error,
) {
	ok := false
	_, after, err := s.Change(ctx, rec.Key, func(held record.Record) *record.Record {
		if ok = holds(held); !ok {
			return nil
		}
		return &rec
	})
	if err == nil && !ok {
		err = &coordinator.Error{Err: coordinator.ErrPreconditionFailed, NoEffect: true}
	}
	return after.Known(), err
}

func always(record.Record) bool { return true }

func (s fakeStore) Put(ctx context.Context, rec record.Record) (record.Version, error) {
	return s.PutIf(ctx, rec, always)
}

func (s fakeStore) Replace(ctx context.Context, rec record.Record, _ func(record.Record) bool) (
	record.Version, error,
) {
	return s.Put(ctx, rec)
}

func (s fakeStore) Delete(ctx context.Context, key string) (record.Version, bool, error) {
	return s.DeleteIf(ctx, key, always)
}

func (s fakeStore) DeleteIf(ctx context.Context, key string, holds coordinator.Condition) (
	record.Version, bool, error,
) {
	before, _ := s.held(key)
	v, err := s.PutIf(ctx, record.Record{Key: key, Deleted: true}, holds)
	return v, before.Exists() && err == nil, err
}

func (n *fakeNodes) list(prefix string) (keys []coordinator.Listed, changed chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(n.records)) {
		if r := n.records[key]; strings.HasPrefix(key, prefix) && r.Exists() && !record.Hidden(prefix, key) {
			keys = append(keys, coordinator.Listed{Key: key, Version: r.Known()})
		}
	}
	return keys, n.changed
}

func (n *fakeNodes) List(_ context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	page coordinator.Page, err error,
) {
	keys, _ := n.list(prefix)
	page.Keys = slices.DeleteFunc(keys, func(k coordinator.Listed) bool { return k.Key <= after })
	if len(page.Keys) > limit {
		page.Keys, page.Next = page.Keys[:limit], page.Keys[limit-1].Key
	}
	for i := 0; opt.Values && i < len(page.Keys); i += 2 { // the others stand for large values
		rec, _ := n.held(page.Keys[i].Key)
		page.Keys[i].Record = &rec
	}
	return page, nil
}

// Changes implements history.Source, with one line for each key.
func (n *fakeNodes) Changes(_ context.Context, q past.Query) (lines []past.Line, _ *past.Place, _ error) {
	keys, _ := n.list(q.Key + q.Prefix)
	for _, k := range keys {
		if q.Key == "" || q.Key == k.Key {
			lines = append(lines, past.Line{Key: k.Key, Version: k.Version})
		}
	}
	return lines, nil, nil
}

type fakeWatcher struct{ of *fakeNodes }

// waitFor returns the first state that is done, or the last one before ctx ends.
func waitFor[T any](ctx context.Context, state func() (T, chan struct{}), done func(T) bool) (T, error) {
	for {
		now, changed := state()
		if done(now) || ctx.Err() != nil {
			return now, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (w fakeWatcher) Key(ctx context.Context, key string, done func(record.Record) bool) (
	record.Record, error,
) {
	return waitFor(ctx, func() (record.Record, chan struct{}) { return w.of.held(key) }, done)
}

func (w fakeWatcher) List(ctx context.Context, prefix string, done func(watch.Summary) bool) (
	watch.Summary, error,
) {
	return waitFor(ctx, func() (list watch.Summary, _ chan struct{}) {
		keys, changed := w.of.list(prefix)
		for _, k := range keys {
			list.Add(k.Key, k.Version)
		}
		return list, changed
	}, done)
}

// fakeConsul is Consul's KV in a map. Like older versions of Consul, it doesn't clean keys.
type fakeConsul struct {
	mu      sync.Mutex
	index   uint64
	pairs   map[string]consul.KVPair
	written map[string]uint64 // the index of each key's last write or deletion
	changed chan struct{}     // closed by the next write

	acls, filters bool         // it has ACLs; they hide keys from the token
	sessionName   string       // of all sessions
	busy          atomic.Int64 // responses that are neither closed nor read to their end
}

// A fakeAgent is one gateway's way to Consul. Its events are "METHOD PATH?QUERY", and the same after
// "answered ".
type fakeAgent struct {
	*fakeConsul
	event func(string) error
}

func (a fakeAgent) Send(r *http.Request) (*http.Response, error) {
	line := r.Method + " " + r.URL.RequestURI()
	if err := a.event(line); err != nil {
		return nil, err
	}
	w := httptest.NewRecorder()
	a.ServeHTTP(w, r)
	if err := a.event("answered " + line); err != nil {
		return nil, err
	} else if r.Context().Err() != nil {
		return nil, notReady("cancelled")
	}
	resp := w.Result()
	a.busy.Add(1)
	resp.Body = &connection{resp.Body, sync.OnceFunc(func() { a.busy.Add(-1) })}
	return resp, nil
}

type connection struct {
	io.Reader
	free func()
}

func (c *connection) Read(b []byte) (n int, err error) {
	if n, err = c.Reader.Read(b); err != nil {
		c.free()
	}
	return n, err
}

func (c *connection) Close() error { c.free(); return nil }

func (c *fakeConsul) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key, isKV := strings.CutPrefix(r.URL.Path, "/v1/kv/")
	query := r.URL.Query()
	if index := indexOf(query); isKV && index != 0 {
		ctx, cancel := context.WithTimeout(r.Context(), waitOf(query))
		defer cancel()
		_, _ = waitFor(ctx, func() (uint64, chan struct{}) {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.indexOf(key), c.changed
		}, func(now uint64) bool { return now > index })
	}
	body, _ := io.ReadAll(r.Body)
	c.mu.Lock()
	defer c.mu.Unlock()
	respond := func(v any) { _ = json.NewEncoder(w).Encode(v) }
	switch {
	case r.URL.Path == "/v1/txn":
		var ops consul.TxnOps
		_ = json.Unmarshal(body, &ops)
		result := c.txn(ops)
		if len(result.Errors) > 0 {
			w.WriteHeader(http.StatusConflict)
		}
		respond(result)
	case strings.HasPrefix(r.URL.Path, "/v1/session/info/"):
		respond([]consul.SessionEntry{{Name: c.sessionName, Node: c.sessionName}})
	case !isKV && c.acls:
		w.WriteHeader(http.StatusForbidden)
	case !isKV:
		w.WriteHeader(http.StatusUnauthorized)
	case r.Method != http.MethodGet:
		op := &consul.KVTxnOp{Verb: consul.KVSet, Key: key, Value: body}
		op.Flags, _ = strconv.ParseUint(query.Get("flags"), 10, 64)
		op.Index, _ = strconv.ParseUint(query.Get("cas"), 10, 64)
		switch {
		case r.Method == http.MethodDelete && query.Has("recurse"):
			op.Verb = consul.KVDeleteTree
		case r.Method == http.MethodDelete:
			op.Verb = consul.KVDelete
		case query.Has("cas"):
			op.Verb = consul.KVCAS
		}
		respond(len(c.txn(consul.TxnOps{{KV: op}}).Errors) == 0)
	default:
		w.Header().Set(indexHeader, fmt.Sprint(c.indexOf(key)))
		if c.filters {
			w.Header().Set(filteredHeader, "true")
		}
		var pairs []consul.KVPair
		var names []string
		for _, k := range slices.Sorted(maps.Keys(c.pairs)) {
			if k == key || strings.HasPrefix(k, key) && (query.Has("recurse") || query.Has("keys")) {
				name, _ := wire.Subfolder(k, key, query.Get("separator"))
				pairs, names = append(pairs, c.pairs[k]), append(names, name)
			}
		}
		switch {
		case len(pairs) == 0:
			w.WriteHeader(http.StatusNotFound)
		case query.Has("keys"):
			respond(slices.Compact(names))
		case query.Has("raw"):
			_, _ = w.Write(pairs[0].Value)
		default:
			respond(pairs)
		}
	}
}

func (c *fakeConsul) indexOf(prefix string) uint64 {
	index := uint64(2)
	for key, written := range c.written {
		if strings.HasPrefix(key, prefix) {
			index = max(index, written)
		}
	}
	return index
}

func (c *fakeConsul) txn(ops consul.TxnOps) (result consul.TxnResponse) {
	for i, op := range ops {
		if (op.KV.Verb == consul.KVCAS || op.KV.Verb == consul.KVCheckIndex) &&
			c.pairs[op.KV.Key].ModifyIndex != op.KV.Index {
			return consul.TxnResponse{Errors: consul.TxnErrors{{OpIndex: i, What: "index is stale"}}}
		}
	}
	c.index++
	for _, op := range ops {
		switch op := op.KV; op.Verb {
		case consul.KVSet, consul.KVCAS:
			c.pairs[op.Key] = consul.KVPair{Key: op.Key, Value: op.Value, Flags: op.Flags,
				ModifyIndex: c.index}
			c.written[op.Key] = c.index
		case consul.KVDelete, consul.KVDeleteTree:
			for key := range c.pairs {
				if key == op.Key || op.Verb == consul.KVDeleteTree && strings.HasPrefix(key, op.Key) {
					delete(c.pairs, key)
					c.written[key] = c.index
				}
			}
			continue
		}
		result.Results = append(result.Results, &consul.TxnResult{KV: new(c.pairs[op.KV.Key])})
	}
	close(c.changed)
	c.changed = make(chan struct{})
	return result
}

// put writes a key as a client of Consul itself would.
func (c *fakeConsul) put(p consul.KVPair) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.txn(consul.TxnOps{{KV: &consul.KVTxnOp{Verb: consul.KVSet, Key: p.Key}}})
	p.ModifyIndex = c.index
	c.pairs[p.Key] = p
}

func (c *fakeConsul) keys() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(c.pairs)), " ")
}
