package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/gateway/formats/capacity"
	"ringkv/hashring/protocol/record"
)

// CheckHistory asks whether a change fits into the history of the nodes. For an undo, since is the version as of which
// it reads old values, and otherwise zero. shortfall is a clause that names the nodes, the cause and the missing size,
// such as "the history of n1 would exceed -history-size by 3MiB". It is safe to print.
//
// shortfall is empty if the change fits, and also if a node or a proxy rejects the route.
func (c *Client) CheckHistory(ctx context.Context, since record.Version, need capacity.HistoryNeed) (shortfall string, err error) {
	if len(need) == 0 {
		return "", nil
	}
	body, _ := json.Marshal(need) // never fails for this type
	request := Request{Method: http.MethodPost, Path: capacity.HistoryPath, Body: body,
		Header: http.Header{"Content-Type": {"application/json"}}}
	if !since.IsZero() {
		request.Query = url.Values{"since": {since.String()}}
	}
	var response struct{ Shortfall string }
	err = c.Call(ctx, request, &response)
	if f := FailureOf(err); f.Status/100 == 4 && !f.Transient {
		return "", nil
	}
	return output.Line(response.Shortfall), err
}
