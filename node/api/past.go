package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"

	"ringkv/gateway/access"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/limits"
	"ringkv/gateway/past"
)

const pastPath = "/past/"

// To read old values takes the disk, and memory for a whole one. So few do it at a time.
const (
	pastAtOnce = 2
	pastTurn   = 5 * time.Second  // for others to wait
	pastTime   = 30 * time.Second // for each: without an index, 10 GB take 20 s
)

// An archive tells gateways what keys were.
type archive struct {
	*Node
	router *httpapi.Router
	turns  chan struct{} // full while pastAtOnce requests are under way
	limit  *limits.Limit // of turns
}

func newArchive(n *Node, r *httpapi.Router) *archive {
	return &archive{n, r, make(chan struct{}, pastAtOnce), r.Limits.Declare("history_reads",
		pastAtOnce, "history reads at a time", "send fewer requests to /at/ and /log/")}
}

func (a *archive) show(w http.ResponseWriter, r *http.Request) error {
	var client access.Client // may read everything, as gateways and nodes do
	var err error
	if a.Knows == nil || !a.Knows(r) {
		if client, err = a.router.Client(r); err != nil {
			return err
		}
	}
	if r.URL.Path != pastPath {
		return fail(httpapi.NotFound, "there is nothing behind "+pastPath)
	}
	q, err := past.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return fail(httpapi.BadRequest, err.Error())
	}
	checkKeys, err := authorize(r.Context(), client, q)
	if err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(r.Context(), pastTurn)
	defer cancel()
	select {
	case a.turns <- struct{}{}:
		defer func() { <-a.turns }() // once the answer is out
	case <-waiting.Done():
		if r.Context().Err() == nil { // a gateway hangs up once other nodes have answered
			a.limit.Reached()
		}
		return fail(httpapi.Overloaded, "others read old values here: try again in a moment")
	}
	answer, err := a.read(r, q)
	if err == nil && !client.Free() {
		err = checkKeys(r.Context(), keysOf(answer))
	}
	if err != nil {
		return err
	}
	text, err := json.Marshal(answer)
	if err != nil {
		return fail(httpapi.Internal, err.Error())
	}
	return httpapi.RawJSON(w, http.StatusOK, text)
}

// read asks the node. It ends early if the client goes away, or the server stops.
func (a *archive) read(r *http.Request, q past.Query) (answer *past.Answer, err error) {
	err = context.DeadlineExceeded // unless it may Wait
	httpapi.Wait(r, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, pastTime)
		defer cancel()
		answer, err = a.Past(ctx, q)
	})
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return nil, fail(httpapi.Overloaded, "this node had no time to read all of it")
	case err != nil:
		a.Log.Error("can't read old values", "error", err)
		return nil, fail(httpapi.Internal, "this node can't read its old values; its log says why")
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
