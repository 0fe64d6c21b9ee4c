package replica

import (
	"context"
	"sync/atomic"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/wire"
)

const (
	// listsAtOnce is how many pages are looked up at a time. More would delay reads and writes.
	listsAtOnce = 8
	// maxNewLists is the length of the queue at which the first page of a list is refused. A longer
	// queue would outlast the gateways' timeouts, and all work would be in vain. Later pages have twice
	// the room, so that lists which have begun come to an end.
	maxNewLists = 1024
	// fewChanges is how many keys of a change feed take less time to read than waking another goroutine does.
	fewChanges = 4
)

// A listQueue bounds the pages of lists that wait. A fleet of gateways may ask at the same moment.
// It is no limits.Queue, which bounds the wait and not the length, and can't refuse first pages sooner.
type listQueue struct {
	pages  atomic.Int64  // pages that are waiting or being looked up
	turns  chan struct{} // has a token for each page that is being looked up
	full   *limits.Limit
	sorted atomic.Bool // a page has been made, so the store has sorted its keys
}

// startList answers an OpList once the recursive deletes of its keys are decided.
func (r *Replica) startList(req *wire.Request, respond func(wire.Response)) {
	if !r.awaitsVerdicts(req) {
		r.startDecidedList(req, respond)
		return
	}
	r.resumeAfterVerdict(req, respond, func() { r.startDecidedList(req, respond) })
}

// startDecidedList answers an OpList. Unless that is quick, another goroutine does it, since the connection has other requests.
func (r *Replica) startDecidedList(req *wire.Request, respond func(wire.Response)) {
	walk := r.list
	if req.List.Compare != "" {
		walk = r.compare
	}
	isOfSnapshot := req.List.Snapshot != nil
	if isOfSnapshot {
		walk = r.serveSnapshotStep
	}
	onlyChanges := req.List.Since != (wire.Cursor{}) && req.List.Compare == "" && !isOfSnapshot
	// Only a connection sets Brief here. The node's own coordinator must stay free to hedge if the disk is slow.
	if req.Brief && onlyChanges && r.feeds.Behind(req.Key, req.List.Since) <= fewChanges {
		if answer := r.changes(r.noWait, req); answer.Status == wire.OK {
			respond(answer)
			return
		}
	}
	isFirstPage := !onlyChanges && req.After == "" && req.List.Compare == "" && !req.List.OneKey && !isOfSnapshot
	if req.Brief && isFirstPage && !req.List.Proofs && !req.List.DiskState && r.lists.sorted.Load() {
		// In a large cluster, most nodes have one or two keys of a folder.
		if answer, err := r.listBy(r.fewNames, req); err == nil {
			respond(answer)
			return
		}
	}
	work := func(context.Context) { respond(r.changes(r.store, req)) }
	if !onlyChanges {
		most := int64(maxNewLists)
		if req.After != "" {
			most *= 2
		}
		if r.lists.pages.Add(1) > most {
			r.lists.pages.Add(-1)
			r.lists.full.Reached()
			respond(wire.Response{Status: wire.Overloaded, Detail: "has too many lists waiting"})
			return
		}
		work = func(context.Context) {
			r.lists.turns <- struct{}{} // each holder ends by itself, and Run waits for all
			answer := walk(req)
			if isFirstPage {
				r.lists.sorted.Store(true)
			}
			<-r.lists.turns
			r.lists.pages.Add(-1)
			respond(answer)
		}
	}
	if !r.Go(work) {
		respond(stopping)
	}
}
