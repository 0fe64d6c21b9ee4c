package migration

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/consulapi"
)

// This file checks the requests that Consul passes on to another datacenter. This gateway's flags say nothing about who
// owns a key there, but that Consul has a copy of its own cluster's table.

// datacenterOf returns the other datacenter that a request names, "" for none.
func (m *Migration) datacenterOf(r *http.Request) string {
	query := r.URL.Query()
	asked := cmp.Or(query.Get("datacenter"), query.Get("dc"))
	if asked == "" || m.IsNode {
		return ""
	} else if own := m.Datacenter(); own == "" || own == asked {
		return ""
	}
	return asked
}

// opOf returns what a request for /v1/kv/ does, as an operation of a transaction.
func opOf(r *http.Request, key string) *consul.KVTxnOp {
	query := r.URL.Query()
	op := &consul.KVTxnOp{Verb: consul.KVSet, Key: key}
	switch {
	case r.Method == http.MethodGet && (query.Has("recurse") || query.Has("keys")):
		op.Verb = consul.KVGetTree
	case r.Method == http.MethodGet:
		op.Verb = consul.KVGet
	case r.Method == http.MethodDelete && query.Has("recurse"):
		op.Verb = consul.KVDeleteTree
	case r.Method == http.MethodPut && query.Has("acquire"):
		op.Verb, op.Session = consul.KVLock, query.Get("acquire")
	case r.Method == http.MethodPut && query.Has("cas"):
		op.Verb = consul.KVCAS
	}
	return op
}

// inDatacenter has forward pass a request on to Consul. If it names another datacenter, the keys have to be Consul's
// there: before the request, and after one that writes.
func (m *Migration) inDatacenter(w http.ResponseWriter, r *http.Request, ops consul.TxnOps, forward httpapi.Handler) error {
	datacenter := m.datacenterOf(r)
	if datacenter == "" {
		return forward(w, r)
	}
	ops = slices.DeleteFunc(slices.Clone(ops), func(op *consul.TxnOp) bool { return op.KV == nil })
	writes := slices.ContainsFunc(ops, func(op *consul.TxnOp) bool { return consulapi.Writes[op.KV.Verb] })
	if len(ops) == 0 || !writes && r.URL.Query().Has("stale") { // that Consul may have no leader
		return forward(w, r)
	}
	check := func() error { return m.checkInDatacenter(r, datacenter, ops) }
	if err := check(); err != nil {
		return err
	} else if !writes {
		return forward(w, r)
	}
	return checkAfter(w, r, forward, check)
}

func (m *Migration) checkInDatacenter(r *http.Request, datacenter string, ops consul.TxnOps) error {
	c, err := m.readCopy(r.Context(), datacenter)
	if refused, ok := errors.AsType[consul.StatusError](err); isDenied(err) {
		return nil // ringkv's own token is local to this datacenter
	} else if ok && refused.Body == "No path to datacenter" { // as Consul would respond to the request itself
		return &httpapi.Problem{Outcome: httpapi.BadRequest, Status: refused.Code, Detail: refused.Body}
	} else if err != nil {
		return notReady("can't tell whether %s keeps these keys in Consul: %.200v", quoted(datacenter, shortName), err)
	}
	l := newLayout(c.Table, nil)
	for _, op := range ops {
		if l.table.Pins.Has(op.KV.Key) {
			err = m.checkPinInDatacenter(r, datacenter, l.table, op.KV)
		} else {
			err = m.checkOwnerInDatacenter(r, datacenter, l, span{op.KV.Key, consulapi.IsTree(op.KV)})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkPinInDatacenter admits no new holder while ringkv may have one there. Only its own gateways can look.
func (m *Migration) checkPinInDatacenter(r *http.Request, datacenter string, t *table, op *consul.KVTxnOp) error {
	session, acquires := acquisition(op)
	if !acquires || t.ClearPins.Has(op.Key) {
		return nil
	}
	list, err := m.agentFor(r).list(r.Context(), op.Key, url.Values{"dc": {datacenter}, "consistent": {""}})
	if err != nil {
		return err
	}
	defer list.close()
	var present consul.KVPair
	if _, err := list.next(&present); err != nil || session != "" && strings.EqualFold(present.Session, session) {
		return err
	}
	return notReady("-consul-keys has named this lock in %s only recently, so it may still be held in ringkv: ask a "+
		"gateway there, or try again a minute after such locks have ended", quoted(datacenter, shortName))
}

// checkOwnerInDatacenter refuses keys that ringkv has taken over in a datacenter. A cluster that has never had them
// from Consul owns them only if -datacenters names it.
func (m *Migration) checkOwnerInDatacenter(r *http.Request, datacenter string, l *layout, s span) error {
	name, at := quoted(datacenter, shortName), l.locate([]span{s})
	if l.holds([]span{s}, writing) { // the copy may lack the switch
		return notReady("these keys are moving between Consul and ringkv in %s: try again", name)
	} else if !at.ringkv && !at.lost {
		return nil
	}
	taken := at.lost || !at.adopted.IsZero() || l.table.wasPinned(s.name)
	if !taken && m.Datacenters[datacenter] != nil {
		var err error
		if taken, err = m.HasGateways(r.Context(), datacenter); err != nil {
			return notReady("can't tell whether %s keeps these keys in Consul: %.200v", name, err)
		}
	}
	if !taken {
		return nil
	}
	return httpapi.NotSupported.WithDetail("in " + name + " these keys are ringkv's, so its Consul has old copies at " +
		"most: ask a gateway there, or give both datacenters the same -consul-keys and name them in -datacenters")
}
