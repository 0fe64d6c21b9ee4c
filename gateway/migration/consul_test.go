package migration_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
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
	"time"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/time/rate"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/mover"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// fakeConsul is Consul's KV in a map, since a real Consul can't run in fake time. Like older versions of
// Consul, it doesn't clean keys.
type fakeConsul struct {
	mu      sync.Mutex
	index   uint64
	pairs   map[string]consul.KVPair
	written map[string]uint64 // the index of each key's last write or deletion
	changed chan struct{}     // closed by the next write

	acls, filters bool            // it has ACLs; they hide keys from the token
	maxValue      int             // kv_max_value_size; 0 for the default
	maxTxn        int             // txn_max_req_len, if it is below the default
	sessionName   string          // of all sessions
	ended         map[string]bool // sessions; all others are alive
	delayed       map[string]bool // keys with a lock delay
	latency       atomic.Int64    // how long the next request takes to arrive, in nanoseconds
	busy          atomic.Int64    // responses that are neither closed nor read to their end
	sent          atomic.Int64    // bytes in the bodies of all responses

	limiter    atomic.Pointer[rate.Limiter] // the agent's rate limit, if it has one
	knownLimit consulapi.RateLimit          // what the agent says of that

	far         *fakeConsul // that of the datacenter dc2
	readOnly    bool        // the token of gateways may not write
	deniesLocks bool        // the token of clients may not write locks
}

func newFakeConsul() *fakeConsul {
	return &fakeConsul{index: 10, pairs: map[string]consul.KVPair{}, written: map[string]uint64{},
		changed: make(chan struct{}), ended: map[string]bool{}, delayed: map[string]bool{}}
}

var errDenied = consul.StatusError{Code: http.StatusForbidden, Body: "Permission denied"}

// A fakeOwn is one gateway's Own. Its events are "own read KEY" and "own write KEY".
type fakeOwn struct {
	*fakeConsul
	g *gateway
}

func (o fakeOwn) Get(_ context.Context, key string, opt consul.QueryOptions) (*consul.KVPair, error) {
	c := o.fakeConsul
	if err := o.g.event("own read " + key); err != nil {
		return nil, err
	} else if o.g.ownReadsFail.Load() {
		return nil, consul.StatusError{Code: http.StatusInternalServerError, Body: "No cluster leader"}
	} else if opt.Datacenter == "dc2" {
		c = c.far
	} else if opt.Datacenter != "" {
		return nil, consul.StatusError{Code: http.StatusInternalServerError, Body: "No path to datacenter"}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if pair, found := c.pairs[key]; found {
		return &pair, nil
	}
	return nil, nil
}

func (o fakeOwn) CAS(_ context.Context, p *consul.KVPair) (bool, error) {
	if err := o.g.event("own write " + p.Key); err != nil {
		return false, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.readOnly && !o.g.Follower().IsNode {
		return false, errDenied
	}
	op := &consul.KVTxnOp{Verb: consul.KVCAS, Key: p.Key, Value: p.Value, Index: p.ModifyIndex}
	return len(o.txn(consul.TxnOps{{KV: op}}).Errors) == 0, nil
}

func (o fakeOwn) CheckCluster(context.Context) error {
	if o.g.foreign.Load() {
		return errors.New("this is another Consul")
	}
	return nil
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
	if !a.admits() {
		return nil, httpapi.Overloaded.WithDetail("rate limit exceeded")
	}
	w := httptest.NewRecorder()
	a.ServeHTTP(w, r)
	if err := a.event("answered " + line); err != nil {
		return nil, err
	} else if r.Context().Err() != nil {
		return nil, httpapi.NotReadyf("cancelled")
	}
	a.sent.Add(int64(w.Body.Len()))
	resp := w.Result()
	a.busy.Add(1)
	resp.Body = &connection{resp.Body, sync.OnceFunc(func() { a.busy.Add(-1) })}
	return resp, nil
}

// admits reports whether the rate limit lets a request pass.
func (c *fakeConsul) admits() bool {
	limiter := c.limiter.Load()
	return limiter == nil || limiter.Allow()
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

// ServeHTTP holds no lock while it writes to w, which may ask Consul again.
func (c *fakeConsul) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("dc") == "dc2" && c.far != nil {
		c = c.far
	}
	response := httptest.NewRecorder()
	c.serve(response, r)
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	_, _ = response.Body.WriteTo(w)
}

func (c *fakeConsul) serve(w http.ResponseWriter, r *http.Request) {
	time.Sleep(time.Duration(c.latency.Swap(0)))
	key, isKV := strings.CutPrefix(r.URL.Path, "/v1/kv/")
	query := r.URL.Query()
	if index, _ := strconv.ParseUint(query.Get("index"), 10, 64); isKV && index != 0 {
		wait, _ := consulapi.Wait(query)
		ctx, cancel := context.WithTimeout(r.Context(), wait)
		defer cancel()
		c.wait(ctx, key, index)
	}
	body, _ := io.ReadAll(r.Body)
	c.mu.Lock()
	defer c.mu.Unlock()
	respond := func(v any) { _ = json.NewEncoder(w).Encode(v) }
	switch {
	case r.URL.Path == "/v1/txn" && c.maxTxn > 0 && len(body) > c.maxTxn:
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	case r.URL.Path == "/v1/txn":
		var ops consul.TxnOps
		_ = json.Unmarshal(body, &ops)
		result := c.txn(ops)
		w.Header().Set(consulapi.IndexHeader, "1") // as Consul does if the transaction only reads
		if len(result.Errors) > 0 {
			w.WriteHeader(http.StatusConflict)
		}
		respond(result)
	case strings.HasPrefix(r.URL.Path, "/v1/session/info/"):
		respond([]consul.SessionEntry{{Name: c.sessionName, Node: c.sessionName}})
	case r.URL.Path == "/v1/catalog/datacenters" && c.far != nil:
		respond([]string{"dc1", "dc2"})
	case !isKV && c.acls:
		w.WriteHeader(http.StatusForbidden)
	case !isKV:
		w.WriteHeader(http.StatusUnauthorized)
	case len(body) > cmp.Or(c.maxValue, mover.MaxConsulValue):
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	case r.Method != http.MethodGet:
		op := &consul.KVTxnOp{Verb: consul.KVSet, Key: key, Value: body}
		op.Flags, _ = strconv.ParseUint(query.Get("flags"), 10, 64)
		op.Index, _ = strconv.ParseUint(query.Get("cas"), 10, 64)
		switch {
		case r.Method == http.MethodDelete && query.Has("recurse"):
			op.Verb = consul.KVDeleteTree
		case r.Method == http.MethodDelete:
			op.Verb = consul.KVDelete
		case query.Has("acquire"):
			op.Verb, op.Session = consul.KVLock, query.Get("acquire")
		case query.Has("cas"):
			op.Verb = consul.KVCAS
		}
		respond(len(c.txn(consul.TxnOps{{KV: op}}).Errors) == 0)
	default:
		w.Header().Set(consulapi.IndexHeader, fmt.Sprint(c.indexOf(key)))
		if c.filters {
			w.Header().Set(consulapi.FilteredHeader, "true")
		}
		var pairs []consul.KVPair
		var names []string
		for _, k := range slices.Sorted(maps.Keys(c.pairs)) {
			if k == key || (strings.HasPrefix(k, key) && (query.Has("recurse") || query.Has("keys"))) {
				name, _ := wire.Subfolder(k, key, query.Get("separator"))
				pairs, names = append(pairs, c.pairs[k]), append(names, name)
			}
		}
		switch {
		case len(pairs) == 0:
			if !query.Has("recurse") && !query.Has("keys") {
				w.Header().Set(consulapi.IndexHeader, fmt.Sprint(c.index)) // as Consul does for a single key
			}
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

// wait returns when a key with the prefix has been written after index, or ctx is done.
func (c *fakeConsul) wait(ctx context.Context, prefix string, index uint64) {
	for ctx.Err() == nil {
		c.mu.Lock()
		now, changed := c.indexOf(prefix), c.changed
		c.mu.Unlock()
		if now > index {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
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
	for i, op := range ops { // the leader checks this first, and for all operations
		if op.KV.Verb == consul.KVLock && c.deniesLocks {
			result.Errors = append(result.Errors, &consul.TxnError{OpIndex: i, What: "Permission denied"})
		} else if op.KV.Verb == consul.KVLock && c.delayed[op.KV.Key] {
			result.Errors = append(result.Errors,
				&consul.TxnError{OpIndex: i, What: fmt.Sprintf("failed to lock key %q due to lock delay", op.KV.Key)})
		}
	}
	if len(result.Errors) > 0 {
		return result
	}
	for i, op := range ops {
		hasIndex := slices.Contains([]consul.KVOp{consul.KVCAS, consul.KVCheckIndex, consul.KVDeleteCAS}, op.KV.Verb)
		if hasIndex && c.pairs[op.KV.Key].ModifyIndex != op.KV.Index {
			return consul.TxnResponse{Errors: consul.TxnErrors{{OpIndex: i, What: "index is stale"}}}
		}
		if why := c.refusalOfLock(op.KV, ops[:i]); why != "" {
			return consul.TxnResponse{Errors: consul.TxnErrors{{OpIndex: i, What: why}}}
		}
	}
	c.index++
	for _, op := range ops {
		switch op := op.KV; op.Verb {
		case consul.KVSet, consul.KVCAS, consul.KVLock, consul.KVUnlock:
			old := c.pairs[op.Key]
			next := consul.KVPair{Key: op.Key, Value: op.Value, Flags: op.Flags, ModifyIndex: c.index,
				CreateIndex: cmp.Or(old.CreateIndex, c.index), Session: cmp.Or(old.Session, op.Session)}
			if op.Verb == consul.KVUnlock {
				next.Session, next.LockIndex = "", old.LockIndex
			} else if next.Session != old.Session {
				next.LockIndex = old.LockIndex + 1
			}
			c.pairs[op.Key], c.written[op.Key] = next, c.index
		case consul.KVGetTree:
			for _, key := range slices.Sorted(maps.Keys(c.pairs)) {
				if strings.HasPrefix(key, op.Key) {
					result.Results = append(result.Results, &consul.TxnResult{KV: new(c.pairs[key])})
				}
			}
			continue
		case consul.KVDelete, consul.KVDeleteCAS, consul.KVDeleteTree:
			for key := range c.pairs {
				if key == op.Key || (op.Verb == consul.KVDeleteTree && strings.HasPrefix(key, op.Key)) {
					delete(c.pairs, key)
					c.written[key] = c.index
				}
			}
			continue
		}
		pair := c.pairs[op.KV.Key]
		if op.KV.Verb != consul.KVGet { // Consul returns no value for a write or a check
			pair.Value = nil
		}
		result.Results = append(result.Results, &consul.TxnResult{KV: &pair})
	}
	close(c.changed)
	c.changed = make(chan struct{})
	return result
}

// refusalOfLock returns why op can't acquire its key after the earlier operations of its transaction, or "".
func (c *fakeConsul) refusalOfLock(op *consul.KVTxnOp, earlier consul.TxnOps) string {
	holder := c.pairs[op.Key].Session
	isFreed := slices.ContainsFunc(earlier, func(e *consul.TxnOp) bool {
		return e.KV.Key == op.Key && (e.KV.Verb == consul.KVDelete || e.KV.Verb == consul.KVUnlock)
	})
	switch {
	case op.Verb != consul.KVLock:
		return ""
	case op.Session == "":
		return "missing session"
	case c.ended[op.Session]:
		return fmt.Sprintf("invalid session %q", op.Session)
	case holder != "" && holder != op.Session && !isFreed:
		return fmt.Sprintf("failed to lock key %q, lock is already held", op.Key)
	}
	return ""
}

// Look implements lockholders.Sessions.
func (c *fakeConsul) Look(_ context.Context, id string) (record.Lock, bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return record.Lock{Session: id, Delete: true, Delay: time.Second}, !c.ended[id], nil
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
