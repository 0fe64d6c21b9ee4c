package main

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/nodeclient"
	"ringkv/hashring/placement"
)

// heldLocks returns what the nodes that answer say to nodeclient.Client.Locks. A replica that is behind may name a
// lock that has been released.
func (o *overview) heldLocks(ctx context.Context, view *placement.View, prefix string,
	sessions []string) map[string]string {
	ask := func(ctx context.Context, m placement.Member) (map[string]string, error) {
		return o.nodes.Locks(ctx, m, prefix, sessions)
	}
	holders := map[string]string{}
	for _, ofNode := range nodeclient.AskAll(ctx, members(view.Nodes()), ask) {
		maps.Copy(holders, ofNode)
	}
	return holders
}

// showLocks serves GET /locks?prefix=app/ with the held keys that the client may read, and their sessions.
func (o *overview) showLocks(w http.ResponseWriter, r *http.Request) error {
	client, err := o.router.ValidClient(r)
	view := o.Source.View()
	if err != nil {
		return err
	} else if view == nil {
		return httpapi.NotReady.WithDetail(o.waits())
	}
	holders := o.heldLocks(r.Context(), view, r.URL.Query().Get("prefix"), nil)
	keys := slices.Sorted(maps.Keys(holders))
	may, err := client.Which(r.Context(), access.Read, keys)
	if err != nil {
		return err
	}
	for i, key := range keys {
		if !may.Has(i) {
			delete(holders, key)
		}
	}
	return httpapi.JSON(w, http.StatusOK, holders)
}
