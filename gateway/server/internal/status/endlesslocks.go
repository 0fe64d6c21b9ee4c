package status

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/handlers/consulproxy"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
)

// This file finds endless locks for the status: locks that nothing would release if their holder died. See
// consulproxy.OutlivesClient. Consul lists the sessions, and the nodes know which keys each session holds.

// pausePerSession, times the number of Consul's sessions, is the minimum time between two searches. Each search
// reads all sessions.
const pausePerSession = time.Millisecond

// endlessLocks caches the result of the last search. It is only used under the lock of overview.last, so it needs no
// mutex.
type endlessLocks struct {
	holders    map[string]string // the session of each key; never changed once it is set
	nextSearch time.Time         // the earliest time of the next search
}

// find returns the session of each key that has an endless lock. It returns the previous result if that is recent, or
// if Consul doesn't answer.
func (e *endlessLocks) find(ctx context.Context, consul *api.Client,
	locksOf func(ctx context.Context, sessions []string) map[string]string) map[string]string {
	if time.Now().Before(e.nextSearch) {
		return e.holders
	}
	all, _, err := consul.Session().List((&api.QueryOptions{AllowStale: true}).WithContext(ctx))
	if err != nil { // CheckConsul reports the outage
		return e.holders
	}
	var sessions []string
	for _, s := range all {
		if consulproxy.OutlivesClient(s) {
			sessions = append(sessions, s.ID)
		}
	}
	holders := map[string]string{}
	for batch := range slices.Chunk(sessions, nodeclient.MaxLocks) {
		if len(holders) < nodeclient.MaxLocks && ctx.Err() == nil {
			maps.Copy(holders, locksOf(ctx, batch))
		}
	}
	e.holders, e.nextSearch = holders, time.Now().Add(time.Duration(len(all))*pausePerSession)
	return holders
}

// findEndlessLocks is endlessLocks.find for the nodes of a view.
func (o *overview) findEndlessLocks(ctx context.Context, view *placement.View) map[string]string {
	if o.Consul == nil {
		return nil
	}
	return o.endless.find(ctx, o.Consul.Client, func(ctx context.Context, sessions []string) map[string]string {
		return o.heldLocks(ctx, view, "", sessions)
	})
}

// endlessLocksTodo returns the status entry for endless locks. holders must not be empty.
func endlessLocksTodo(router *httpapi.Router, r *http.Request, holders map[string]string) diagnosis.Todo {
	amount := fmt.Sprint(len(holders), " locks")
	if len(holders) == 1 {
		amount = "1 lock"
	} else if len(holders) >= nodeclient.MaxLocks {
		amount = "at least " + amount
	}
	return diagnosis.Todo{
		Trouble: fmt.Sprintf("nothing would end %s if the holder died, since a remote client's session has no TTL, "+
			"and belongs to a gateway's machine (%s)", amount, describeLocks(router, r, holders)),
		Do: `have the client create its session with a "TTL", or with its own "Node". ` +
			"If the holder is gone, PUT /v1/session/destroy/SESSION"}
}
