package status

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/cached"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/placement"
)

// This file finds split locks: locks of adopted folders that have another holder in Consul, as when a forgotten standby
// of Vault takes over. It reads only Consul's copies of the locks that ringkv knows, since a folder may be large.

const (
	// splitLocksTTL is how long status requests and scrapes reuse the result of a search.
	splitLocksTTL = 5 * time.Second
	// maxTxnOps is the number of operations that every version of Consul accepts in one transaction.
	maxTxnOps = 64
)

// splitLocks is the result of a search. Its maps are never changed once it is returned.
type splitLocks struct {
	found  map[string]string // the session in Consul, by key
	hidden map[string]string // locks whose copies Consul's ACLs may have hidden, with their sessions in ringkv
}

// A splitFinder searches for split locks with the gateway's token. The ACL policy that ships with ringkv doesn't let
// that token read clients' keys, so a status request repeats the search for the hidden locks with its own token.
type splitFinder struct {
	router *httpapi.Router
	// locks returns the locks of adopted folders, with their sessions in ringkv.
	locks          func(context.Context, *placement.View) map[string]string
	hasOtherHolder func(old *api.KVPair, holder string) bool
	// consul always sends the gateway's token, so searches with a client's token use forClients. Both are nil with
	// -nodes.
	consul, forClients *api.Client

	own, ofClient *cached.Value[string, splitLocks] // by the token of a client, which is empty for own
}

func newSplitFinder(o *overview) (f *splitFinder, err error) {
	f = &splitFinder{router: o.router,
		own: cached.New[string, splitLocks](splitLocksTTL), ofClient: cached.New[string, splitLocks](splitLocksTTL)}
	if o.Migration != nil {
		f.consul, f.hasOtherHolder = o.Consul.Client, o.Migration.HasOtherHolder
		f.locks = func(ctx context.Context, view *placement.View) map[string]string {
			return o.Migration.AdoptedLocks(func() map[string]string { return o.heldLocks(ctx, view, "", nil) })
		}
		f.forClients, err = api.NewClient(o.Consul.Config())
	}
	return f, err
}

// find searches with the gateway's token. If Consul doesn't answer, it returns the previous result.
func (f *splitFinder) find(view *placement.View) splitLocks {
	if f.consul == nil {
		return splitLocks{}
	}
	return f.own.Get(context.Background(), "", func(ctx context.Context, previous splitLocks) splitLocks {
		ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
		defer cancel()
		split, err := f.search(ctx, f.consul, "", f.locks(ctx, view))
		if err != nil { // CheckConsul reports the outage
			return previous
		}
		return split
	})
}

// search reads Consul's copies of the locks in holders, and compares their sessions with those in ringkv.
func (f *splitFinder) search(ctx context.Context, consul *api.Client, token string, holders map[string]string) (
	splitLocks, error,
) {
	// The search gets a new deadline, since the wait for an unresponsive node may have used up that of ctx.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeQueryTimeout)
	defer cancel()
	split := splitLocks{map[string]string{}, map[string]string{}}
	for _, keys := range inTransactions(holders) {
		var ops api.TxnOps
		for _, key := range keys { // a get would fail the whole transaction if its key is missing
			ops = append(ops, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVGetTree, Key: cmp.Or(keyname.TxnAcceptedPrefix(key), key)}})
		}
		var copies struct {
			Results               []struct{ KV api.KVPair }
			ResultsFilteredByACLs bool // Consul sends no header for this, and the Txn of its client drops the field
		}
		options := (&api.WriteOptions{Token: token}).WithContext(ctx)
		_, err := consul.Raw().Write("/v1/txn", ops, &copies, options)
		if refusal, _ := errors.AsType[api.StatusError](err); keyname.IsTxnRefusal(refusal.Body) {
			continue
		} else if err != nil {
			return splitLocks{}, err
		}
		for _, key := range keys {
			if copies.ResultsFilteredByACLs {
				split.hidden[key] = holders[key]
			}
		}
		for _, old := range copies.Results {
			delete(split.hidden, old.KV.Key)
			if holder, isLock := holders[old.KV.Key]; isLock && f.hasOtherHolder(&old.KV, holder) {
				split.found[old.KV.Key] = old.KV.Session
			}
		}
	}
	return split, nil
}

// inTransactions groups the locks for search. Those that Consul may refuse even by a prefix stay apart from the others.
func inTransactions(holders map[string]string) [][]string {
	var usual, odd []string
	for key := range holders {
		if keyname.TxnAcceptedPrefix(key) == "" {
			odd = append(odd, key)
		} else {
			usual = append(usual, key)
		}
	}
	return slices.AppendSeq(slices.Collect(slices.Chunk(usual, maxTxnOps)), slices.Chunk(odd, maxTxnOps))
}

// findAsClient searches the hidden locks that the client of r may read, with that client's token.
func (f *splitFinder) findAsClient(r *http.Request, hidden map[string]string) map[string]string {
	token := httpapi.TokenOf(r)
	if token == "" || len(hidden) == 0 {
		return nil
	}
	readable := map[string]string{}
	for _, key := range readableLocks(f.router, r, hidden) {
		readable[key] = hidden[key]
	}
	if len(readable) == 0 {
		return nil
	}
	return f.ofClient.Get(r.Context(), token, func(ctx context.Context, _ splitLocks) splitLocks {
		split, _ := f.search(ctx, f.forClients, token, readable) // after an error, report still says that locks are hidden
		return split
	}).found
}

// report returns a copy of s with the split locks added, as far as the client of r may see them. own is the result of
// find.
func (f *splitFinder) report(r *http.Request, s diagnosis.Status, own splitLocks) *diagnosis.Status {
	found := map[string]string{}
	maps.Copy(found, own.found)
	maps.Copy(found, f.findAsClient(r, own.hidden))
	if len(found) > 0 {
		s.Todo = append([]diagnosis.Todo{{
			Trouble: "a client that still uses Consul directly holds the old copy of an adopted lock (" +
				describeLocks(f.router, r, found) + ")",
			Do: "stop that program now, and restart it with a gateway's address. GET /v1/session/info/SESSION names its " +
				"machine. ringkv folders names the keys that it has written in Consul"}}, s.Todo...)
	}
	if len(own.hidden) > 0 {
		// Deleting the copies would end this warning too, but a held copy is what keeps a standby in Consul waiting.
		s.Todo = append(slices.Clip(s.Todo), diagnosis.Todo{
			Trouble: "Consul has copies of adopted locks that this gateway's token may not read, so no alert would report " +
				"a second holder there",
			Do: "give the gateways' token key:read on the locks, and check that all their standbys use a gateway. " +
				"Until then, ringkv status checks them only if its own token may read them"})
	}
	return s.WithSplitLocks(len(found))
}
