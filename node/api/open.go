package api

import (
	"net/http"
	"time"

	"ringkv/gateway/httpapi"
)

// open returns the handler that opens a rebuilt cluster to its clients. A gateway sends the time of its own clock as ?at.
func (n *Node) open(router *httpapi.Router) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) (err error) {
		at := router.Now()
		if text := r.URL.Query().Get("at"); text != "" && n.isPeer(r) {
			if at, err = time.Parse(time.RFC3339Nano, text); err != nil {
				return httpapi.BadRequest.WithDetail("at is a time with its zone, such as 2026-12-24T14:05:00Z")
			}
		}
		if n.Open != nil {
			if err := n.Open(r.Context(), at); err != nil {
				return refused(err)
			}
		}
		return httpapi.JSON(w, http.StatusOK, map[string]bool{"success": true})
	}
}
