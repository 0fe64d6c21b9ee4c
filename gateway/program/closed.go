package program

import (
	"context"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/membership"
)

// This file keeps clients out of a rebuilt cluster until its keys are restored: see placement.Document.Closed.

const (
	// firstPlacementWait is how long a request waits for Consul's first response about the placement.
	firstPlacementWait = time.Second
	// openWait is how long a program may take to learn of the placement that has opened its cluster.
	openWait              = 5 * time.Second
	placementPollInterval = 20 * time.Millisecond
)

var (
	errNoPlacement = httpapi.NoRing.WithDetail("no nodes are known yet: wait until they pass checks, or see /health-check")
	errNoConsul    = httpapi.NotReady.WithDetail("Consul hasn't answered with the placement since this node or gateway started, " +
		"so it doesn't know the nodes: check the agent, and this program's own ACL token")
)

// IsClosed reports whether the cluster is known to be closed.
func (p *Program) IsClosed() bool {
	doc := p.Source.Documents.Snapshot()
	return doc != nil && doc.Closed
}

// AwaitOpen waits until the program has learned that a node has opened the cluster.
func (p *Program) AwaitOpen(ctx context.Context) error {
	if !awaitPlacement(ctx, openWait, func() bool { return !p.IsClosed() }) {
		return httpapi.NotReady.WithDetail("the cluster is open, but this node or gateway hasn't learned that from Consul yet: " +
			"see ringkv status")
	}
	return nil
}

// openedAt returns when a rebuilt cluster was opened, or else the zero time.
func (p *Program) openedAt() time.Time {
	if doc := p.Source.Documents.Snapshot(); doc != nil {
		return doc.Opened
	}
	return time.Time{}
}

// checkOpen returns an error unless the cluster is known to be open. A request must not pass without a placement, since a
// closed one may arrive before the request looks for its nodes.
func checkOpen(ctx context.Context, source *membership.Source) error {
	documents := source.Documents
	doc := documents.Snapshot()
	switch {
	case doc != nil && !doc.Closed, httpapi.PassesWhileClosed(ctx):
		return nil
	case doc == nil && documents.LastContact().IsZero():
		awaitPlacement(ctx, firstPlacementWait, func() bool { return documents.Snapshot() != nil })
	}
	switch doc = documents.Snapshot(); {
	case doc == nil && documents.LastContact().IsZero():
		return errNoConsul
	case doc == nil:
		return errNoPlacement
	case doc.Closed:
		return httpapi.ErrClosed
	}
	return nil
}

// awaitPlacement polls until hasArrived is true, and reports whether that happened within limit.
func awaitPlacement(ctx context.Context, limit time.Duration, hasArrived func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !hasArrived() && ctx.Err() == nil {
		poll.Pause(ctx, placementPollInterval)
	}
	return hasArrived()
}
