package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/cluster"
	"ringkv/gateway/consulproxy"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/nodeclient"
	"ringkv/hashring/placement"
)

// This file names the locks that would outlast their holders: see consulproxy.OutlivesClient. Consul knows the
// sessions, and the nodes know their keys.

const (
	// pausePerSession spaces the searches, each of which reads all of Consul's sessions.
	pausePerSession = time.Millisecond
)

// endlessLocks remembers the last search. Only the caller of overview.last uses it, so it needs no mutex.
type endlessLocks struct {
	holders map[string]string // the session of each key; never changed once it is set
	next    time.Time         // no search begins before this
}

// find returns the keys with their sessions. If Consul doesn't answer, the last result stands.
func (e *endlessLocks) find(ctx context.Context, consul *api.Client,
	locksOf func(ctx context.Context, sessions []string) map[string]string) map[string]string {
	if time.Now().Before(e.next) {
		return e.holders
	}
	all, _, err := consul.Session().List((&api.QueryOptions{AllowStale: true}).WithContext(ctx))
	if err != nil { // the status reports that by itself
		return e.holders
	}
	var sessions []string
	for _, s := range all {
		if consulproxy.OutlivesClient(s) {
			sessions = append(sessions, s.ID)
		}
	}
	holders := map[string]string{}
	for some := range slices.Chunk(sessions, nodeclient.MaxLocks) {
		if len(holders) < nodeclient.MaxLocks && ctx.Err() == nil {
			maps.Copy(holders, locksOf(ctx, some))
		}
	}
	e.holders, e.next = holders, time.Now().Add(time.Duration(len(all))*pausePerSession)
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

// endlessLocksTodo describes the locks, of which there are some.
func endlessLocksTodo(router *httpapi.Router, r *http.Request, holders map[string]string) cluster.Todo {
	amount := fmt.Sprint(len(holders), " locks")
	if len(holders) == 1 {
		amount = "1 lock"
	} else if len(holders) >= nodeclient.MaxLocks {
		amount = "at least " + amount
	}
	return cluster.Todo{
		Trouble: fmt.Sprintf("nothing would end %s if the holder died, since a remote client's session has no TTL, "+
			"and belongs to a gateway's machine (%s)", amount, nameLocks(router, r, holders)),
		Do: `have the client create its session with a "TTL", or with its own "Node". ` +
			"If the holder is gone, PUT /v1/session/destroy/SESSION"}
}
