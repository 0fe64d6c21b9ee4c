package status

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/humantext"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// maxNamedLocks bounds the locks that one line of the status names.
const maxNamedLocks = 5

// heldLocks asks all passing nodes for the locked keys with a prefix, and returns the session of each key. If sessions
// isn't empty, only their locks count. Nodes that don't answer are skipped, and a replica that is behind may report a
// lock that has been released.
func (o *overview) heldLocks(ctx context.Context, view *placement.View, prefix string,
	sessions []string) map[string]string {
	ask := func(ctx context.Context, m placement.Member) (map[string]string, error) {
		return o.Nodes.Locks(ctx, m, prefix, sessions)
	}
	holders := map[string]string{}
	for _, ofNode := range nodeclient.AskAll(ctx, toMembers(view.Nodes()), ask) {
		maps.Copy(holders, ofNode)
	}
	return holders
}

// showLocks serves GET /locks?prefix=app/ with the held keys that the client may read, and their sessions.
func (o *overview) showLocks(w http.ResponseWriter, r *http.Request) error {
	client, err := o.router.ValidGuard(r)
	view := o.Source.View()
	if err != nil {
		return err
	} else if view == nil {
		return httpapi.NotReady.WithDetail(o.WhyNotServing())
	}
	holders := o.heldLocks(r.Context(), view, r.URL.Query().Get("prefix"), nil)
	readable, err := client.Listable(r.Context(), slices.Sorted(maps.Keys(holders)))
	if err != nil {
		return err
	}
	maps.DeleteFunc(holders, func(key, _ string) bool { return readable[key].Denied() })
	return httpapi.JSON(w, http.StatusOK, holders)
}

// readableLocks returns the keys of holders that the client of r may read, sorted. It returns none if the client's
// permissions can't be determined.
func readableLocks(router *httpapi.Router, r *http.Request, holders map[string]string) []string {
	ctx, cancel := context.WithTimeout(r.Context(), nodeQueryTimeout)
	defer cancel()
	client, _ := router.Guard(r.WithContext(ctx)) // after an error, the zero Client may read nothing
	readable, _ := client.Listable(ctx, slices.Sorted(maps.Keys(holders)))
	return slices.Sorted(maps.Keys(readable))
}

// describeLocks lists a few locks with their sessions, for a line of the status. The status needs no token, so the
// list has only keys that the client of r may read.
func describeLocks(router *httpapi.Router, r *http.Request, holders map[string]string) string {
	keys := readableLocks(router, r, holders)
	if len(keys) == 0 {
		return "a token that may read the keys shows them"
	}
	var named []string
	for _, key := range keys[:min(len(keys), maxNamedLocks)] {
		named = append(named, fmt.Sprintf("%.200q of session %.36s", key, holders[key]))
	}
	return humantext.AndMore(strings.Join(named, ", "), len(holders)-len(named))
}
