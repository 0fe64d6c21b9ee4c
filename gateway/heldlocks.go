package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/nodeclient"
	"ringkv/hashring/placement"
)

// maxNamedLocks bounds the locks that one line of the status names.
const maxNamedLocks = 5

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

// readableLocks returns the keys of holders that the sender of r may read, sorted. It returns none if Consul doesn't say.
func readableLocks(router *httpapi.Router, r *http.Request, holders map[string]string) (readable []string) {
	keys := slices.Sorted(maps.Keys(holders))
	ctx, cancel := context.WithTimeout(r.Context(), nodesTimeout)
	defer cancel()
	var may access.Verdicts
	client, err := router.Client(r.WithContext(ctx))
	if err == nil {
		may, err = client.Which(ctx, access.Read, keys)
	}
	for i, key := range keys {
		if err == nil && may.Has(i) {
			readable = append(readable, key)
		}
	}
	return readable
}

// nameLocks lists a few locks with their sessions. The status is open to everybody, so it names only keys that the
// sender of r may read.
func nameLocks(router *httpapi.Router, r *http.Request, holders map[string]string) string {
	keys := readableLocks(router, r, holders)
	if len(keys) == 0 {
		return "a token that may read the keys shows them"
	}
	var named []string
	for _, key := range keys[:min(len(keys), maxNamedLocks)] {
		named = append(named, fmt.Sprintf("%.200q of session %.36s", key, holders[key]))
	}
	if more := len(holders) - len(named); more > 0 {
		named = append(named, fmt.Sprint(more, " more"))
	}
	return strings.Join(named, ", ")
}
