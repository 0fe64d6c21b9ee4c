package migration

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/consulapi"
)

// ServeKV implements consulkv.Migration.
func (m *Migration) ServeKV(w http.ResponseWriter, r *http.Request, key string, local httpapi.Handler) error {
	if err := m.admit(r.Context()); err != nil {
		return err
	} else if err := m.CheckPins(r.Context(), key); err != nil {
		return err
	}
	if r.URL.RawQuery != "" && len(m.pinsBelow(key)) > 0 && consulapi.IsTree(opOf(r, key)) {
		m.notePins(w, r, key)
	}
	if m.idle() && !m.needsLease() {
		return local(w, r)
	}
	query, s, k := r.URL.Query(), span{name: key}, writing
	switch r.Method {
	case http.MethodGet:
		if s.prefix, k = query.Has("recurse") || query.Has("keys"), reading; indexOf(query) != 0 {
			k = blocking
		}
	case http.MethodDelete:
		s.prefix = query.Has("recurse")
	}
	if covered := m.covers(s); !covered && k == blocking && m.needsLease() { // it outlasts the lease of its start
		return serveChecked(w, r, local, func() error { return m.checkStillOwned(r.Context(), s) })
	} else if !covered {
		return local(w, r)
	}
	began := time.Now()
	return m.guardHTTP(w, r, []span{s}, k, func(a *attempt, w *guardedWriter, r *http.Request) error {
		switch {
		case !a.consul:
			return local(w, r)
		case a.refused:
			return a.refusal()
		case a.ringkv && k == writing:
			return m.deleteInBoth(w, r, a.layout, key, local)
		case a.ringkv || s.prefix && k != writing && query.Has("next_token"): // Consul has no pages
			return (&mergedList{attempt: a, r: r, prefix: key, local: local, began: began}).serve(w)
		case query.Has("ttl"):
			return httpapi.NotSupported.WithDetail("this key is in Consul, where keys don't expire: " +
				"leave out ttl, or move its folder with ringkv adopt")
		}
		return m.inDatacenter(w, r, consul.TxnOps{{KV: opOf(r, key)}},
			func(w http.ResponseWriter, r *http.Request) error { return m.forwardKV(w, r, s, a.turn > 0) })
	})
}

// ServePinned has forward pass a request for a key of -consul-keys on to Consul. An acquisition needs CheckAcquire first.
func (m *Migration) ServePinned(w http.ResponseWriter, r *http.Request, key string, forward httpapi.Handler) error {
	if !httpapi.FromLoopback(r) { // which forward refuses
		return forward(w, r)
	}
	op := opOf(r, key)
	if session, acquires := acquisition(op); acquires {
		forward = m.acquireInConsul(key, session, forward)
	}
	return m.inDatacenter(w, r, consul.TxnOps{{KV: op}}, forward)
}

// CheckWritten returns an error if ringkv must not acknowledge a write under /v1/ that it has stored, because its keys
// have become Consul's meanwhile. While the lease lasts, it neither waits nor allocates.
func (m *Migration) CheckWritten(ctx context.Context, key string, prefix bool) error {
	err := m.checkWritten(ctx, span{key, prefix})
	if err == nil && m.pinnedByOthers(key) {
		return errMoved
	}
	return err
}

// indexOf returns the index of a blocking query, or 0. consulkv has refused an invalid one.
func indexOf(query url.Values) uint64 {
	index, _ := strconv.ParseUint(query.Get("index"), 10, 64)
	return index
}

// forwardKV has Consul serve a request. released says that ringkv has owned its keys before.
func (m *Migration) forwardKV(w http.ResponseWriter, r *http.Request, s span, released bool) (err error) {
	var body []byte
	if r.Method == http.MethodPut && r.ContentLength != 0 {
		values := m.Router.Values()
		mem := values.Open()
		defer mem.Close()
		if body, err = values.ReadInto(mem, w, r, values.MaxValue); err != nil {
			return err
		}
	}
	query := r.URL.Query()
	// Given an index of ringkv, Consul would wait for the full time, whatever changes.
	if index := indexOf(query); r.Method == http.MethodGet && index != 0 &&
		(!released || index < consulkv.FirstIndex) {
		if httpapi.Wait(r, func(ctx context.Context) { err = m.waitInConsul(ctx, r, s, index) }); err != nil {
			return err
		}
	}
	query.Del("index")
	return m.forward(r.Context(), w, r, keyURL(s.name), query, body)
}

// readAhead is how much of Consul's response is read before it is passed on. So a response of up to this
// size has freed its connection by the time that a move holds it back.
const readAhead = 64 << 10

// forward sends Consul what was checked of a client's request, and streams the response.
func (m *Migration) forward(ctx context.Context, w http.ResponseWriter, r *http.Request, to url.URL,
	query url.Values, body []byte) error {
	resp, err := m.agentFor(r).send(ctx, r.Method, to, query, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	start, err := io.ReadAll(io.LimitReader(resp.Body, readAhead))
	if err != nil {
		p := *httpapi.ProblemOf(unreadable(err))
		p.Unknown = r.Method != http.MethodGet
		return &p
	}
	resp.Header.Del("Connection")
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if _, err = w.Write(start); err == nil && len(start) == readAhead {
		_, err = io.Copy(w, resp.Body)
	}
	return err
}

// ServeTxn implements consulkv.Migration.
func (m *Migration) ServeTxn(w http.ResponseWriter, r *http.Request, body []byte, ops consul.TxnOps,
	local httpapi.Handler) (err error) {
	if err := m.admit(r.Context()); err != nil {
		return err
	}
	serve := func(w http.ResponseWriter, r *http.Request) error { return m.routeTxn(w, r, body, ops, local) }
	for _, op := range ops {
		if op.KV == nil {
			continue
		}
		key := op.KV.Key
		session, acquires := acquisition(op.KV)
		if acquires {
			err = m.CheckAcquire(r, key, session)
		} else {
			err = m.CheckPins(r.Context(), key)
		}
		if err != nil {
			return err
		} else if acquires && m.ConsulKeys.Has(key) {
			serve = m.acquireInConsul(key, session, serve)
		} else if consulapi.IsTree(op.KV) && m.isUnpinned(op) {
			m.notePins(w, r, key)
		}
	}
	if httpapi.FromLoopback(r) && !slices.ContainsFunc(ops, m.isUnpinned) {
		return m.inDatacenter(w, r, ops, serve)
	}
	return serve(w, r)
}

// isUnpinned reports whether an operation is about a key that this gateway's -consul-keys lacks.
func (m *Migration) isUnpinned(op *consul.TxnOp) bool {
	return op.KV != nil && !m.ConsulKeys.Has(op.KV.Key)
}

// routeTxn has the store that owns the keys serve a transaction.
func (m *Migration) routeTxn(w http.ResponseWriter, r *http.Request, body []byte, ops consul.TxnOps,
	local httpapi.Handler) (err error) {
	if m.idle() {
		return local(w, r)
	}
	var spans []span
	k, localOnly := reading, false
	for _, op := range ops {
		if op.KV == nil {
			k = writing
		} else if writes, known := consulapi.Writes[op.KV.Verb]; writes || !known {
			k = writing
		}
		if op.KV == nil || m.IsPinned(op.KV.Key) {
			localOnly = true
			continue
		}
		spans = append(spans, span{op.KV.Key, consulapi.IsTree(op.KV)})
	}
	if !slices.ContainsFunc(spans, m.covers) {
		return local(w, r)
	}
	return m.guardHTTP(w, r, spans, k, func(a *attempt, w *guardedWriter, r *http.Request) error {
		defer func() {
			if w.status == http.StatusOK {
				m.noteTies(r.Context(), a.latest, ops)
			}
		}()
		switch {
		case !a.consul:
			return local(w, r)
		case a.refused:
			return a.refusal()
		case a.ringkv:
			return httpapi.NotSupported.WithDetail("some keys of this transaction are in Consul, and " +
				"some in ringkv: send two, or move the folders into one store. See ringkv folders")
		case httpapi.FromLoopback(r):
		case localOnly:
			return httpapi.Forbidden.WithDetail("only programs on the gateway's own machine may use " +
				"Consul's catalog, or the keys of -consul-keys, through it: ask a Consul agent instead")
		default: // Consul gets the operations that were checked, however it would parse the original
			if body, err = json.Marshal(ops); err != nil {
				return err
			}
		}
		query := r.URL.Query()
		query.Del("index") // transactions don't block
		return m.inDatacenter(w, r, ops, func(w http.ResponseWriter, r *http.Request) error {
			return m.forward(r.Context(), w, r, txnURL, query, body)
		})
	})
}
