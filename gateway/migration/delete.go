package migration

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/keyname"
)

// deleteInBoth serves DELETE ?recurse for a prefix that has keys in both stores.
func (m *Migration) deleteInBoth(w http.ResponseWriter, r *http.Request, view *ownership.View, prefix string,
	local httpapi.Handler) error {
	query := r.URL.Query()
	if query.Has("cas") {
		return local(w, r) // ringkv's own handler refuses cas together with recurse
	}
	// Validate parameters such as dc and ns before anything is deleted. To do that, have ringkv's own handler list one
	// key with the same parameters.
	query.Set("keys", "")
	query.Set("per_page", "1")
	query.Del("index")
	probe := r.Clone(r.Context())
	probe.Method = http.MethodGet
	list, err := listLocally(r.Context(), local, probe, query)
	if err != nil {
		return err
	}
	list.Close()
	err = m.authorizeDelete(r, prefix)
	if err == nil {
		err = deleteInConsul(r.Context(), m.agentFor(r), view, prefix)
	}
	if err != nil {
		return err
	}
	if err = local(w, r); err != nil && !httpapi.Begun(w) {
		p := *httpapi.ProblemOf(err)
		p.Unknown = true // the delete is partly done, since Consul's keys are already deleted
		return &p
	}
	return err
}

// authorizeDelete returns the error with which ringkv would refuse its part of a recursive delete. It has to be called
// before Consul's keys are deleted, which can't be undone.
func (m *Migration) authorizeDelete(r *http.Request, prefix string) error {
	client, err := m.router.Guard(r)
	if err != nil {
		return err
	}
	all, err := client.Tree(r.Context(), prefix)
	if err == nil {
		_, err = authz.NewReader(m.opt.Store).Whole(r.Context(), all)
	}
	return err
}

// deleteInConsul deletes the keys with a prefix in the folders that Consul owns, including Consul's old copies in
// their adopted subfolders. It spares the folder ringkv/, and keys outside -from-consul, because clients of gateways
// see neither.
func deleteInConsul(ctx context.Context, a consulapi.Agent, view *ownership.View, prefix string) error {
	var ops []*consul.KVTxnOp
	odd := "" // a name that the client may read, and that Consul may refuse
	for _, name := range view.ConsulPrefixes(prefix) {
		if !strings.HasPrefix(ownership.PlacementFolder, name) {
			ops = append(ops, &consul.KVTxnOp{Verb: consul.KVDeleteTree, Key: name})
			continue
		}
		list, err := a.List(ctx, name, url.Values{"keys": {""}, "separator": {"/"}, "consistent": {""}})
		if err != nil {
			return err
		}
		defer list.Close()
		if list.IsFiltered() {
			return httpapi.Forbidden.WithDetail("Permission denied: the token can't read all of these keys")
		}
		for {
			op := &consul.KVTxnOp{Verb: consul.KVDelete}
			if more, err := list.Next(&op.Key); err != nil {
				return err
			} else if !more {
				break
			}
			if strings.HasSuffix(op.Key, "/") {
				op.Verb = consul.KVDeleteTree
			}
			if keyname.TxnMayRefuse(op.Key) {
				odd, ops = op.Key, append(ops, op)
				ops[0], ops[len(ops)-1] = op, ops[0] // so that a refusal comes before any deletion
			} else if op.Key != ownership.PlacementFolder {
				ops = append(ops, op)
			}
		}
	}
	deleted := false
	for batch := range slices.Chunk(ops, consulapi.MaxTxnOps) {
		if _, err := a.Txn(ctx, batch...); err != nil {
			p := *httpapi.ProblemOf(err)
			// Consul rolls back a transaction of deletions only if the token lacks a permission, so report the rollback
			// as Forbidden. Consul's text would name a folder that the client hasn't sent, and may not read.
			if _, refused := errors.AsType[*consulapi.Rollback](err); refused {
				p = *httpapi.Forbidden.WithDetail("Permission denied: the token can't write all of these keys")
			} else if consulapi.RefusesName(err) && odd != "" {
				p = *httpapi.BadKey.WithDetail("Consul refuses the name " + httpapi.QuoteName(odd, httpapi.LongName) +
					" in a transaction: first delete it by itself, which needs disable_kv_key_validation in Consul")
			}
			mayHaveCommitted := p.Outcome == httpapi.NotReady // as when Consul loses its leader during the commit
			p.Unknown = p.Unknown || deleted || mayHaveCommitted
			return &p
		}
		deleted = true
	}
	return nil
}
