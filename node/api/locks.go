package api

import (
	"net/http"
	"strings"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/nodeclient"
)

// locks serves nodeclient.Client.Locks.
func (n *Node) locks(w http.ResponseWriter, r *http.Request) error {
	asked, holders := map[string]bool{}, map[string]string{}
	for session := range strings.SplitSeq(strings.ToLower(r.URL.Query().Get("sessions")), ",") {
		asked[session] = true
	}
	n.EachLock(func(key, session string) {
		if asked[session] && len(holders) < nodeclient.MaxLocks {
			holders[key] = session
		}
	})
	return httpapi.JSON(w, http.StatusOK, holders)
}
