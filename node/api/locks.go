package api

import (
	"net/http"
	"strings"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/nodeclient"
)

// locks serves nodeclient.Client.Locks.
func (n *Node) locks(w http.ResponseWriter, r *http.Request) error {
	query, asked, holders := r.URL.Query(), map[string]bool{}, map[string]string{}
	for session := range strings.SplitSeq(strings.ToLower(query.Get("sessions")), ",") {
		asked[session] = true
	}
	prefix, all := query.Get("prefix"), query.Get("sessions") == ""
	n.EachLock(func(key, session string) {
		if (all || asked[session]) && strings.HasPrefix(key, prefix) && len(holders) < nodeclient.MaxLocks {
			holders[key] = session
		}
	})
	return httpapi.JSON(w, http.StatusOK, holders)
}
