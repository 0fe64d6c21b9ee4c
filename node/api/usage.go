package api

import (
	"encoding/json"
	"net/http"

	"golang.org/x/sync/semaphore"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/usage"
)

// usageAtOnce bounds the CPUs that add up sizes. One answer takes some milliseconds.
const usageAtOnce = 2

// fromPeer refuses all but gateways, nodes and clients that need no token. It is for routes that name keys, and
// apply no rule about keys to them. instead is the gateway's route for other clients.
func (n *Node) fromPeer(router *httpapi.Router, instead string) httpapi.Handler {
	return func(_ http.ResponseWriter, r *http.Request) error {
		client, err := router.GuardUnless(r, n.isPeer(r))
		if err == nil && !client.Unrestricted() {
			return httpapi.Forbidden.WithDetail("this route is for gateways: ask for " + instead)
		}
		return err
	}
}

// showUsage returns the handler of usage.Path.
func (n *Node) showUsage() httpapi.Handler {
	turns := semaphore.NewWeighted(usageAtOnce)
	answer := func(r *http.Request, q usage.Query) (*usage.Answer, error) {
		if err := turns.Acquire(r.Context(), 1); err != nil {
			return nil, err
		}
		defer turns.Release(1)
		return n.Usage(q)
	}
	return func(w http.ResponseWriter, r *http.Request) error {
		q, err := usage.ParseQuery(r.URL.Query())
		if err != nil {
			return httpapi.BadRequest.WithDetail(err.Error())
		}
		a, err := answer(r, q)
		if err != nil {
			return httpapi.NotReady.WithDetail(err.Error())
		}
		text, err := json.Marshal(a)
		if err != nil {
			return httpapi.Internal.WithDetail(err.Error())
		}
		return httpapi.RawJSON(w, http.StatusOK, text)
	}
}
