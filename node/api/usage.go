package api

import (
	"encoding/json"
	"net/http"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/usage"
)

// usageAtOnce bounds the CPUs that add up sizes. One answer takes some milliseconds.
const usageAtOnce = 2

// showUsage returns the handler of usage.Path. Its answers name folders, and no rule about keys is
// applied to them. So it is for gateways, nodes and clients that need no token.
func (n *Node) showUsage(router *httpapi.Router) httpapi.Handler {
	turns := make(chan struct{}, usageAtOnce)
	answer := func(r *http.Request, q usage.Query) (*usage.Answer, error) {
		select {
		case turns <- struct{}{}:
			defer func() { <-turns }()
			return n.Usage(q)
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	return func(w http.ResponseWriter, r *http.Request) error {
		if n.Knows == nil || !n.Knows(r) {
			client, err := router.Client(r)
			if err != nil {
				return err
			}
			if !client.Free() {
				return fail(httpapi.Forbidden, "this route is for gateways: ask for /du")
			}
		}
		q, err := usage.ParseQuery(r.URL.Query())
		if err != nil {
			return fail(httpapi.BadRequest, err.Error())
		}
		a, err := answer(r, q)
		if err != nil {
			return fail(httpapi.NotReady, err.Error())
		}
		text, err := json.Marshal(a)
		if err != nil {
			return fail(httpapi.Internal, err.Error())
		}
		return httpapi.RawJSON(w, http.StatusOK, text)
	}
}
