package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"

	api "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/oracle"
)

// This file sends an oracle.Request to a gateway's /v1/kv/ or /v1/txn, and notes what a client of
// Consul would make of the answer.

// A requestBook has the requests of some clients. It is safe for concurrent use.
type requestBook struct {
	w *world

	mu       sync.Mutex // guards the rest
	requests []oracle.Request
	indexes  map[oracle.Entry]uint64 // the ModifyIndex of each entry that was read
	shown    []oracle.IndexRead
}

func newRequestBook(w *world) *requestBook {
	b := &requestBook{w: w, indexes: map[oracle.Entry]uint64{}}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.books = append(w.books, b)
	return b
}

func (b *requestBook) all() []oracle.Request {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.requests)
}

func (b *requestBook) add(r oracle.Request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.requests = append(b.requests, r)
}

// indexOf returns the ModifyIndex with which an entry was last read.
func (b *requestBook) indexOf(e oracle.Entry) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.indexes[e]
}

// send sends r through a gateway, and returns it with its answer.
func (b *requestBook) send(t *target, r oracle.Request) oracle.Request {
	r, _ = b.sendAfter(context.Background(), t, r, "")
	return r
}

// sendAfter is send for a read that waits until the index differs, or ctx is done. It also returns the
// index of the answer.
func (b *requestBook) sendAfter(ctx context.Context, t *target, r oracle.Request, index string) (
	_ oracle.Request, next string,
) {
	if t == nil {
		r.Outcome = oracle.Failed
		return r, index
	}
	waiting, cancel := context.WithCancel(t.by.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	r.Call, r.Return = b.w.history.Now(), oracle.Never
	b.w.trace.note(t.by.m.name, "begins: %v", r)
	// The time of the call serves as a coin, so that half of the compare-and-sets keep to the usual route.
	if r.Call%2 == 0 && b.sendInBatch(t, &r) {
		r.Return = b.w.history.Now()
		b.w.trace.note(t.by.m.name, "ends: %v", r)
		b.add(r)
		return r, index
	}
	answer := httptest.NewRecorder()
	t.api.ServeHTTP(answer, b.encode(waiting, r, index))
	if ctx.Err() != nil { // this leaves no trace: clients that give up together end in any order
		return r, index
	}
	if b.w.awaitAwake(t) {
		b.decode(&r, answer)
	} else {
		r.Detail = "the process died"
	}
	r.Return = b.w.history.Now()
	b.w.trace.note(t.by.m.name, "ends: %v", r)
	b.add(r)
	return r, answer.Header().Get("X-Consul-Index")
}

func (b *requestBook) encode(ctx context.Context, r oracle.Request, index string) *http.Request {
	b.mu.Lock()
	defer b.mu.Unlock()
	method, path, body := http.MethodPut, "/v1/kv/"+r.Key+"?", []byte(r.Value)
	switch r.Verb {
	case oracle.Read:
		method, path = http.MethodGet, path+"index="+index
	case oracle.List:
		method, path = http.MethodGet, path+"recurse&index="+index
	case oracle.Remove:
		method = http.MethodDelete
	case oracle.Acquire, oracle.Release:
		path += r.Verb.String() + "=" + r.Session
	}
	if len(r.If) == 1 && r.If[0].Key == r.Key && r.If[0].Session == "" {
		path += fmt.Sprint("cas=", b.indexes[r.If[0].Entry])
	} else if len(r.If) > 0 {
		method, path = http.MethodPut, "/v1/txn"
		body, _ = json.Marshal(b.transactionLocked(r)) // never fails for this type
	}
	return httptest.NewRequestWithContext(ctx, method, path, bytes.NewReader(body))
}

// transactionLocked returns the checks of r, followed by its write.
func (b *requestBook) transactionLocked(r oracle.Request) (ops api.TxnOps) {
	for _, c := range r.If {
		op := &api.KVTxnOp{Verb: api.KVCheckIndex, Key: c.Key, Index: b.indexes[c.Entry]}
		if c.Session != "" {
			op.Verb, op.Session = api.KVCheckSession, c.Session
		} else if op.Index == 0 {
			op.Verb = api.KVCheckNotExists
		}
		ops = append(ops, &api.TxnOp{KV: op})
	}
	write := &api.KVTxnOp{Verb: api.KVSet, Key: r.Key, Value: []byte(r.Value)}
	if r.Verb == oracle.Remove {
		write.Verb = api.KVDelete
	}
	return append(ops, &api.TxnOp{KV: write})
}

func (b *requestBook) decode(r *oracle.Request, answer *httptest.ResponseRecorder) {
	text := strings.TrimSpace(answer.Body.String())
	reads := r.Verb == oracle.Read || r.Verb == oracle.List
	r.Outcome = oracle.OK
	switch code := answer.Code; {
	case code == http.StatusInternalServerError:
		r.Outcome, r.Detail = oracle.Failed, text
		r.InvalidSession = strings.Contains(text, "invalid session")
		if strings.Contains(text, "a write may have happened") {
			r.Outcome = oracle.Unknown
		}
	case code == http.StatusOK && reads:
		r.Seen = b.entries(r.Call, answer.Body.Bytes())
	case code == http.StatusOK, code == http.StatusConflict:
		r.Refused = code == http.StatusConflict || text == "false"
	case code != http.StatusNotFound || !reads:
		b.w.fail("%v is answered with %d %s", *r, code, text)
	}
}

// entries decodes the answer to a read, and notes its indexes.
func (b *requestBook) entries(call int64, body []byte) map[string]oracle.Entry {
	var pairs api.KVPairs
	if err := json.Unmarshal(body, &pairs); err != nil {
		b.w.fail("a read is answered with %q: %v", body, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	seen, now := map[string]oracle.Entry{}, b.w.history.Now()
	for _, p := range pairs {
		e := oracle.Entry{Value: string(p.Value), Session: p.Session, LockIndex: p.LockIndex}
		seen[p.Key], b.indexes[e] = e, p.ModifyIndex
		b.shown = append(b.shown, oracle.IndexRead{Key: p.Key, Create: p.CreateIndex, Modify: p.ModifyIndex, Call: call, Return: now})
	}
	return seen
}
