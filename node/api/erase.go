package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/program"
	"ringkv/hashring/protocol/erasure"
)

// maxEraseRequest is enough bytes for erasure.MaxTransactions.
const maxEraseRequest = 1 << 20

// erase serves nodeclient.Client.Erase.
func (n *Node) erase(w http.ResponseWriter, r *http.Request) error {
	var request erasure.Request
	body, err := io.ReadAll(io.LimitReader(r.Body, maxEraseRequest))
	if err != nil || json.Unmarshal(body, &request) != nil || request.UpTo.IsZero() {
		return httpapi.BadRequest.WithDetail("this route is for gateways: use ringkv erase")
	}
	program.NoteWrite(r.Context(), request.Key)
	if err := httpapi.CheckWritable(request.Key); err != nil {
		return err
	}
	var report erasure.Report
	err = httpapi.Overloaded.WithDetail("too many clients wait at this node: try again") // stands if Wait calls nothing
	httpapi.Wait(r, func(ctx context.Context) { report, err = n.Erase(ctx, &request) })
	if report.Rewritten > 0 {
		n.Log.Warn("erased old values of a key", "key", request.Key, "files", report.Rewritten, "client", r.RemoteAddr)
	}
	switch {
	case errors.Is(err, context.Canceled): // or the gateway has hung up, and gets no response
		return httpapi.NotReady.WithDetail("it is shutting down: start it again")
	case errors.Is(err, erasure.ErrClockInDoubt):
		return httpapi.NotReady.WithDetail(erasure.ErrClockInDoubt.Error())
	case err != nil:
		n.Log.Error("can't erase the old values of a key", "key", request.Key, "error", err)
		return httpapi.Internal.WithDetail(err.Error())
	}
	return httpapi.JSON(w, http.StatusOK, report)
}
