package history

import (
	"context"
	"iter"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/asof"
)

// These bound the concurrent queries for one key, and for a prefix. The nodes' answers to one query
// may take 60 MB. Decoding a page keeps a CPU busy for some milliseconds, which delays ordinary
// requests.
const (
	keysAtOnce  = 4
	pagesAtOnce = 1
)

// queueTimeout is how long the first query of a request waits for admission before it is refused as
// overloaded. Later pages wait as long as it takes, so that work already done isn't thrown away.
const queueTimeout = 10 * time.Second

// A queuedSource is the Source of all routes. It bounds their queries, and authorizes nothing: handlers read it through
// package authz.
type queuedSource struct {
	source   historyquery.Source
	keys     *limits.Queue // admits the queries for one key
	prefixes *limits.Queue // admits the queries for a prefix
}

func newQueuedSource(source historyquery.Source, set *limits.Set) *queuedSource {
	const refusal = "too many history queries are waiting on this gateway: try again in a moment"
	limit := set.Declare("history_queries", keysAtOnce+pagesAtOnce, "history queries at a time",
		"spread /at/ and /log/ over more gateways")
	return &queuedSource{source, limit.Queue(keysAtOnce, queueTimeout, refusal),
		limit.Queue(pagesAtOnce, queueTimeout, refusal)}
}

// admit waits until q may be sent to the Source, and returns what ends its turn.
func (s *queuedSource) admit(ctx context.Context, q *asof.Query) (release func(), err error) {
	queue := s.keys
	if q.Key == "" {
		queue = s.prefixes
	}
	acquire := queue.Acquire
	if q.After != (asof.Place{}) {
		acquire = queue.Continue
	}
	if err := acquire(ctx, 1); err != nil {
		return nil, err
	}
	return func() { queue.Release(1) }, nil
}

// Changes implements Source for the routes: it sends q to the source once it is admitted.
func (s *queuedSource) Changes(ctx context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	release, err := s.admit(ctx, &q)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	return visibleChanges(ctx, s.source, q)
}

// visibleChanges is Source.Changes without the hidden keys, which a query for a prefix leaves out. So a
// page may be empty, and still have a next one.
func visibleChanges(ctx context.Context, source historyquery.Source, q asof.Query) ([]asof.Line, *asof.Place, error) {
	lines, next, err := source.Changes(ctx, q)
	if q.Key != "" || err != nil {
		return lines, next, err
	}
	lines, next = authz.ListedLines(q.Prefix, lines, next)
	return lines, next, nil
}

// Pages yields the pages of q without hidden keys, and ends after the last one or an error.
func Pages(ctx context.Context, source historyquery.Source, q asof.Query) iter.Seq2[[]asof.Line, error] {
	return func(yield func([]asof.Line, error) bool) {
		for {
			lines, next, err := visibleChanges(ctx, source, q)
			if !yield(lines, err) || err != nil || next == nil {
				return
			}
			q.After = *next
		}
	}
}

// A pager is Pages for one Source, or for the part of it that a client may read.
type pager func(context.Context, asof.Query) authz.Lines

func pagerOf(source historyquery.Source) pager {
	return func(ctx context.Context, q asof.Query) authz.Lines { return Pages(ctx, source, q) }
}
