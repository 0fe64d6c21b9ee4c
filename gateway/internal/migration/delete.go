package migration

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/kv"
	"ringkv/gateway/record"
)

// deleteInBoth serves DELETE ?recurse for a prefix that has keys in both stores.
func (m *Migration) deleteInBoth(w http.ResponseWriter, r *http.Request, l *layout, prefix string,
	local httpapi.Handler) error {
	query := r.URL.Query()
	if query.Has("cas") {
		return local(w, r) // which refuses the combination
	}
	// A list checks the parameters that name another datacenter or namespace, before anything is deleted.
	query.Set("keys", "")
	query.Set("per_page", "1")
	query.Del("index")
	probe := r.Clone(r.Context())
	probe.Method = http.MethodGet
	list, err := listLocally(r.Context(), local, probe, query)
	if err != nil {
		return err
	}
	list.close()
	err = m.authorizeDelete(r, prefix)
	if err == nil {
		err = deleteInConsul(r.Context(), m.agentFor(r), l, prefix)
	}
	if err != nil {
		return err
	}
	if err = local(w, r); err != nil && !httpapi.Begun(w) {
		p := *httpapi.ProblemOf(err)
		p.Unknown = true // Consul's part is gone
		return &p
	}
	return err
}

// authorizeDelete returns the error with which ringkv would refuse its part of a recursive delete. Consul's part can't
// be taken back by then.
func (m *Migration) authorizeDelete(r *http.Request, prefix string) error {
	client, err := m.Router.Client(r)
	if err != nil || client.Free() {
		return err
	}
	check, err := client.AuthorizePrefix(r.Context(), access.Write, prefix, nil)
	if err != nil {
		return err
	}
	return kv.Scanner{From: m.Store, Prefix: prefix, Omit: record.Protected, Check: check}.DryRun(r.Context())
}

// deleteInConsul deletes Consul's keys with a prefix. It spares the placement, and all that lies
// outside -from-consul: clients of gateways see neither.
func deleteInConsul(ctx context.Context, a agent, l *layout, prefix string) error {
	var ops []*consul.KVTxnOp
	for _, name := range l.inConsul(prefix) {
		if !strings.HasPrefix(placementFolder, name) {
			ops = append(ops, &consul.KVTxnOp{Verb: consul.KVDeleteTree, Key: name})
			continue
		}
		list, err := a.list(ctx, name, url.Values{"keys": {""}, "separator": {"/"}, "consistent": {""}})
		if err != nil {
			return err
		}
		defer list.close()
		if list.filtered() {
			return httpapi.Forbidden.WithDetail("Permission denied: the token can't read all of these keys")
		}
		for {
			op := &consul.KVTxnOp{Verb: consul.KVDelete}
			if more, err := list.next(&op.Key); err != nil {
				return err
			} else if !more {
				break
			}
			if strings.HasSuffix(op.Key, "/") {
				op.Verb = consul.KVDeleteTree
			}
			if op.Key != placementFolder {
				ops = append(ops, op)
			}
		}
	}
	deleted := false
	for batch := range slices.Chunk(ops, maxTxnOps) {
		if _, err := a.txn(ctx, batch...); err != nil {
			p := *httpapi.ProblemOf(err)
			if refused, ok := errors.AsType[*rollback](err); ok { // a deletion has no condition but rights
				p = *httpapi.Forbidden.WithDetail(refused.What)
			}
			p.Unknown = p.Unknown || deleted
			return &p
		}
		deleted = true
	}
	return nil
}
