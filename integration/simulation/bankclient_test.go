package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// This file sends the requests of a bank's users, and notes the answers.

// A value is what a key of the bank holds. No two writes store the same.
type value struct {
	By      int // the ID of the write
	Balance int `json:",omitempty"`
}

// A write is a transaction, a blind PUT, or a recursive delete.
type write struct {
	id       int
	folder   string
	blind    bool
	sets     map[string]value
	deletes  []string
	replaces map[string]value // what its conditions ask of accounts

	isRecursive bool // it is sent as DELETE ?recurse

	call     int64
	ended    int64          // when it was acknowledged, or its fence was released; it can't take effect later
	returned int64          // when its client got a response, or gave up; 0 if it wasn't sent
	outcome  oracle.Outcome // Failed also if a condition didn't hold
	detail   string
	index    uint64 // of the values that an acknowledged transaction has set
}

func (wr *write) String() string {
	return fmt.Sprintf("write %d at %v (sets %v, deletes %v, replaces %v): %v %s", wr.id,
		time.Duration(wr.call), wr.sets, wr.deletes, wr.replaces, wr.outcome, wr.detail)
}

// A view is a folder as one answer showed it.
type view struct {
	folder, how string
	call, ended int64
	past        bool
	oneMoment   bool           // all keys are said to have had these values together
	at          record.Version // the time that a read of the past asked for

	values  map[string]value
	indexes map[string]uint64
	index   string // of the list

	ahead time.Duration // how far at lay in the future when the read began
}

func (v *view) String() string {
	return fmt.Sprintf("%s from %v to %v shows %v", v.how, time.Duration(v.call), time.Duration(v.ended),
		v.values)
}

// newWrite returns a write that changes nothing yet. Its ID is above those of all values read so far.
func (b *bank) newWrite(folder string) *write {
	b.mu.Lock()
	defer b.mu.Unlock()
	wr := &write{id: len(b.writes), folder: folder, sets: map[string]value{}, replaces: map[string]value{},
		call: b.w.history.Now(), ended: oracle.Never, outcome: oracle.Failed}
	b.writes = append(b.writes, wr)
	return wr
}

// set notes that the write stores a value, and returns the operation for that.
func (wr *write) set(verb api.KVOp, key string, balance int, index uint64) *api.KVTxnOp {
	wr.sets[key] = value{wr.id, balance}
	text, _ := json.Marshal(wr.sets[key]) // never fails for this type
	return &api.KVTxnOp{Verb: verb, Key: key, Value: text, Index: index}
}

// request returns a gateway's answer, nil if the gateway has died or ctx is done.
func (w *world) request(ctx context.Context, t *target, method, path string, body []byte,
) *httptest.ResponseRecorder {
	if t == nil {
		return nil
	}
	waiting, cancel := context.WithCancel(t.by.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	answer := httptest.NewRecorder()
	t.api.ServeHTTP(answer, httptest.NewRequestWithContext(waiting, method, path, bytes.NewReader(body)))
	if ctx.Err() != nil || !w.awaitAwake(t) {
		return nil
	}
	return answer
}

func encodeOps(ops ...*api.KVTxnOp) []byte {
	var all api.TxnOps
	for _, op := range ops {
		all = append(all, &api.TxnOp{KV: op})
	}
	body, _ := json.Marshal(all) // never fails for this type
	return body
}

// send sends the operations of a write, and notes its outcome.
func (b *bank) send(t *target, wr *write, ops ...*api.KVTxnOp) {
	method, path, body := http.MethodPut, "/v1/txn", encodeOps(ops...)
	if wr.blind {
		path, body = "/v1/kv/"+ops[0].Key, ops[0].Value
	} else if wr.isRecursive {
		method, path, body = http.MethodDelete, "/v1/kv/"+wr.folder+"?recurse", nil
	}
	b.w.trace.note(t.by.m.name, "begins write %d: sets %v, deletes %v", wr.id, wr.sets, wr.deletes)
	switch answer := b.w.request(context.Background(), t, method, path, body); {
	case answer == nil:
		wr.outcome, wr.detail = oracle.Unknown, "the process died"
	case answer.Code == http.StatusOK:
		wr.outcome, wr.ended = oracle.OK, b.w.history.Now()
		var done api.TxnResponse
		_ = json.Unmarshal(answer.Body.Bytes(), &done) // a blind PUT has no results
		for _, r := range done.Results {
			if _, sets := wr.sets[r.KV.Key]; sets {
				wr.index = r.KV.ModifyIndex
			}
		}
	default:
		wr.detail = fmt.Sprint(answer.Code, " ", strings.TrimSpace(answer.Body.String()))
		if strings.Contains(wr.detail, "a write may have happened") {
			wr.outcome = oracle.Unknown
		} else if answer.Code != http.StatusConflict && answer.Code != http.StatusInternalServerError {
			b.w.fail("%v", wr)
		}
	}
	wr.returned = b.w.history.Now()
	b.w.trace.note(t.by.m.name, "ends write %d: %v %s", wr.id, wr.outcome, wr.detail)
}

// The reads return nil if they fail.

func (b *bank) recurse(t *target, folder, prefix string) *view {
	return b.list(context.Background(), t, &view{folder: folder, oneMoment: true}, "/v1/kv/"+prefix+"?recurse")
}

func (b *bank) readAt(t *target, folder string, at time.Time) *view {
	v := &view{folder: folder, past: true, at: record.At(at), ahead: time.Until(at)}
	return b.list(context.Background(), t, v,
		"/at/"+at.UTC().Format(time.RFC3339Nano)+"/v1/kv/"+folder+"?recurse")
}

func (b *bank) list(ctx context.Context, t *target, v *view, path string) *view {
	v.how, v.call = path, b.w.history.Now()
	var pairs api.KVPairs
	if !b.decode(v, b.w.request(ctx, t, http.MethodGet, path, nil), &pairs) {
		return nil
	}
	return b.note(t, v, pairs)
}

func (b *bank) readSnapshot(t *target, folder string) *view {
	v := &view{folder: folder, how: "a snapshot", oneMoment: true, call: b.w.history.Now()}
	keys, err := b.w.listSnapshot(t, folder, len(b.published), 0)
	if err != nil || !b.w.awaitAwake(t) {
		return nil
	}
	var pairs api.KVPairs
	for _, k := range keys {
		pairs = append(pairs, &api.KVPair{Key: k.Key, Value: k.Record.Value, ModifyIndex: k.Version.Index()})
	}
	return b.note(t, v, pairs)
}

func (b *bank) getTree(t *target, folder string) *view {
	v := &view{folder: folder, how: "get-tree", oneMoment: true, call: b.w.history.Now()}
	var answer api.TxnResponse
	if !b.decode(v, b.w.request(context.Background(), t, http.MethodPut, "/v1/txn",
		encodeOps(&api.KVTxnOp{Verb: api.KVGetTree, Key: folder})), &answer) {
		return nil
	}
	var pairs api.KVPairs
	for _, r := range answer.Results {
		pairs = append(pairs, r.KV)
	}
	return b.note(t, v, pairs)
}

// decode reports whether a read has succeeded.
func (b *bank) decode(v *view, answer *httptest.ResponseRecorder, into any) bool {
	if answer == nil {
		return false
	}
	switch v.index = answer.Header().Get("X-Consul-Index"); {
	case answer.Code == http.StatusNotFound:
		return true
	case answer.Code == http.StatusOK && json.Unmarshal(answer.Body.Bytes(), into) == nil:
		return true
	case answer.Code >= http.StatusInternalServerError, v.past && answer.Code == http.StatusGone,
		v.past && answer.Code == http.StatusBadRequest && b.w.mayBeTooEarly(v.ahead):
		b.w.trace.note("-", "%s fails: %d %s", v.how, answer.Code, answer.Body)
	default:
		b.w.fail("%s is answered with %d %s", v.how, answer.Code, answer.Body)
	}
	return false
}

// note completes a view, and keeps it for the judge.
func (b *bank) note(t *target, v *view, pairs api.KVPairs) *view {
	v.ended, v.values, v.indexes = b.w.history.Now(), map[string]value{}, map[string]uint64{}
	for _, p := range pairs {
		var held value
		if err := json.Unmarshal(p.Value, &held); err != nil {
			b.w.fail("%s shows %s as %q", v.how, p.Key, p.Value)
		}
		v.values[p.Key], v.indexes[p.Key] = held, p.ModifyIndex
	}
	b.w.trace.note(t.by.m.name, "%v", v)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.views = append(b.views, v); !v.past {
		b.latest[v.folder] = v
	}
	return v
}
