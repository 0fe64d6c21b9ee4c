package api

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/limits"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

const pastPath = "/past/"

// A history query reads from disk, and holds whole values in memory, so few run at a time.
const (
	maxHistoryReads     = 2
	historyQueueTimeout = 5 * time.Second  // how long a query waits for its turn
	historyReadTimeout  = 30 * time.Second // per query: without an index, 10 GB take 20 s
)

// A historyHandler serves GET /past/, the history queries of gateways and of nodes that backfill.
type historyHandler struct {
	*Node
	router *httpapi.Router
	queue  *limits.Queue
}

func newHistoryHandler(n *Node, r *httpapi.Router) *historyHandler {
	limit := r.Limits.Declare("history_reads", maxHistoryReads, "history reads at a time",
		"send fewer requests to /at/ and /log/")
	return &historyHandler{n, r, limit.Queue(maxHistoryReads, historyQueueTimeout,
		"too many history queries are running on this node: try again in a moment")}
}

func (a *historyHandler) serve(w http.ResponseWriter, r *http.Request) error {
	var client access.Client // may read everything, as gateways and nodes do
	var err error
	if a.Knows == nil || !a.Knows(r) {
		if client, err = a.router.Client(r); err != nil {
			return err
		}
	}
	if r.URL.Path != pastPath {
		return httpapi.NotFound.WithDetail("there is nothing behind " + pastPath)
	}
	q, err := past.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return httpapi.BadRequest.WithDetail(err.Error())
	}
	var checkKeys access.KeyCheck
	if !client.Free() { // gateways and nodes read decisions, too, and without mutual TLS they are trusted clients
		if checkKeys, err = authorize(r.Context(), client, q); err != nil {
			return err
		}
	}
	if err := a.queue.Acquire(r.Context(), 1); err != nil {
		return err
	}
	defer a.queue.Release(1) // held until the answer has been written
	answer, err := a.read(r, q)
	if err == nil && !client.Free() {
		if answer, err = a.withoutDecisions(r, q, answer); err == nil {
			err = checkKeys(r.Context(), keysOf(answer))
		}
	}
	if err != nil {
		return err
	}
	body, err := q.EncodeAnswer(answer)
	if err != nil {
		return httpapi.Internal.WithDetail(err.Error())
	}
	if !q.Binary {
		return httpapi.RawJSON(w, http.StatusOK, body)
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(body) // an error means that the client is gone
	return nil
}

// withoutDecisions removes the decisions of transactions from an answer. If its cursor names one, it reads on behind them.
func (a *historyHandler) withoutDecisions(r *http.Request, q past.Query, answer *past.Answer) (_ *past.Answer, err error) {
	lines := answer.Lines
	if answer.Next != nil && record.IsDecisionKey(answer.Next.Key) {
		q.After = past.Place{Key: record.SkipHidden(q.Prefix, answer.Next.Key)}
		if answer, err = a.read(r, q); err != nil {
			return nil, err
		}
		lines = append(lines, answer.Lines...)
	}
	answer.Lines = slices.DeleteFunc(lines, func(l past.Line) bool { return record.IsDecisionKey(l.Key) })
	return answer, nil
}

// read runs the query on this node. It ends early if the client goes away, or the server stops.
func (a *historyHandler) read(r *http.Request, q past.Query) (answer *past.Answer, err error) {
	err = context.DeadlineExceeded // stands if Wait doesn't call the function
	httpapi.Wait(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, historyReadTimeout)
		defer cancel()
		answer, err = a.Past(ctx, q)
	})
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return nil, httpapi.Overloaded.WithDetail(
			"the history query timed out on this node, or was cancelled")
	case err != nil:
		a.Log.Error("can't read history", "error", err)
		return nil, httpapi.Internal.WithDetail("this node can't read its history; its log says why")
	}
	return answer, nil
}

// authorize authorizes a query, and returns the check for the keys of its answer.
func authorize(ctx context.Context, client access.Client, q past.Query) (access.KeyCheck, error) {
	if q.Key == "" {
		return client.AuthorizePrefix(ctx, access.Read, q.Prefix, nil)
	}
	check := func(ctx context.Context, _ []string) error { return client.May(ctx, access.Read, q.Key) }
	return check, check(ctx, nil)
}

// keysOf returns the keys that an answer reveals.
func keysOf(a *past.Answer) []string {
	var keys []string
	for _, l := range a.Lines {
		keys = append(keys, l.Key)
	}
	if a.Next != nil {
		keys = append(keys, a.Next.Key)
	}
	return slices.Compact(keys)
}
