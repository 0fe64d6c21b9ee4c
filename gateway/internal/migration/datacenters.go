package migration

import (
	"cmp"
	"errors"
	"maps"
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

// datacenterOf returns the datacenter that a request names, unless that is known to be this one.
func (m *Migration) datacenterOf(r *http.Request) string {
	query := r.URL.Query()
	if asked := cmp.Or(query.Get("datacenter"), query.Get("dc")); asked != "" && !m.IsNode && asked != m.Datacenter() {
		return asked
	}
	return ""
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
	if len(ops) == 0 {
		return forward(w, r)
	}
	c := datacenterCheck{m, r, consul.QueryOptions{Datacenter: datacenter,
		AllowStale: !writes && r.URL.Query().Has("stale")}} // that Consul may have no leader
	before, err := c.check(ops)
	if err != nil {
		return err
	} else if !writes {
		return forward(w, r)
	}
	return checkAfter(w, r, forward, func() error {
		after, err := c.check(ops)
		if err == nil && after != before {
			return c.errMoving()
		}
		return err
	})
}

// A datacenterCheck is about one request for another datacenter.
type datacenterCheck struct {
	*Migration
	r     *http.Request
	there consul.QueryOptions
}

func (c datacenterCheck) name() string { return quoted(c.there.Datacenter, shortName) }

func (c datacenterCheck) errMoving() error {
	return notReady("these keys are moving between Consul and ringkv in %s: try again", c.name())
}

func (c datacenterCheck) unanswered(err error) error {
	if refused, ok := errors.AsType[consul.StatusError](err); ok && refused.Body == "No path to datacenter" {
		return &httpapi.Problem{Outcome: httpapi.BadRequest, Status: refused.Code, Detail: refused.Body} // as in Consul
	}
	return notReady("can't tell whether %s keeps these keys in Consul: %.200v", c.name(), err)
}

// check returns an error unless the keys are Consul's there, and otherwise the turn of their last switch.
func (c datacenterCheck) check(ops consul.TxnOps) (turn int, _ error) {
	copied, err := c.readCopy(c.r.Context(), c.there)
	if isDenied(err) { // ringkv's own token is local to this datacenter
		c.warnedOfToken.Do(func() {
			c.Log.Warn("requests with ?dc= go to Consul unchecked, and may get old copies if ringkv runs there, too: give "+
				"this gateway a global token", "datacenter", c.name(), "error", err)
		})
		return 0, nil
	} else if err != nil {
		return 0, c.unanswered(err)
	}
	var spans []span
	for _, op := range ops {
		if !copied.Table.Pins.Has(op.KV.Key) {
			spans = append(spans, span{op.KV.Key, consulapi.IsTree(op.KV)})
		} else if err := c.checkPin(copied.Table, op.KV); err != nil {
			return 0, err
		}
	}
	if len(spans) == 0 {
		return 0, nil
	}
	if len(copied.Table.Folders) == 0 { // the nodes there may have been lost after an adoption
		copied.Table.Folders = copied.Lost
	}
	return c.checkOwners(copied.Table, spans)
}

// checkPin admits no new holder while ringkv may have one there. Only its own gateways can look.
func (c datacenterCheck) checkPin(t *table, op *consul.KVTxnOp) error {
	session, acquires := acquisition(op)
	if !acquires || t.ClearPins.Has(op.Key) {
		return nil
	}
	list, err := c.agentFor(c.r).list(c.r.Context(), op.Key, url.Values{"dc": {c.there.Datacenter}, "consistent": {""}})
	if err != nil {
		return err
	}
	defer list.close()
	var present consul.KVPair
	if _, err := list.next(&present); err != nil || session != "" && strings.EqualFold(present.Session, session) {
		return err
	}
	return notReady("-consul-keys has named this lock in %s only recently, so it may still be held in ringkv: ask a "+
		"gateway there, or try again a minute after such locks have ended", c.name())
}

// checkOwners refuses keys that ringkv has taken over. A cluster that has never had them from Consul owns them only if
// -datacenters names it.
func (c datacenterCheck) checkOwners(t *table, spans []span) (turn int, err error) {
	// All entries count, also those of release 0.4 that aren't enforced.
	l := newLayout(t, outermost(slices.Collect(maps.Keys(t.Folders))))
	at := l.locate(spans)
	if l.holds(spans, writing) { // the copy may lack the switch
		return 0, c.errMoving()
	} else if !at.ringkv && !at.lost {
		return at.turn, nil
	}
	taken := at.lost || !at.adopted.IsZero() || slices.ContainsFunc(spans,
		func(s span) bool { return t.wasPinned(s.name) && l.storeOf(s.name) == inRingkv })
	if !taken && c.Datacenters[c.there.Datacenter] != nil {
		if taken, err = c.HasGateways(c.r.Context(), c.there.Datacenter); err != nil {
			return 0, c.unanswered(err)
		}
	}
	if !taken {
		return at.turn, nil
	}
	return 0, httpapi.NotSupported.WithDetail("in " + c.name() + " these keys are ringkv's, so its Consul has old copies " +
		"at most: ask a gateway there, or give both datacenters the same -consul-keys and name them in -datacenters")
}
