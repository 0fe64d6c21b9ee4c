package history

import (
	"cmp"
	"context"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/past"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/poll"
)

const (
	// exportPage is how many lines an export requests per query. Each query checks the coverage of all
	// slots and searches all files of the nodes, so large pages are cheaper. Nodes end a page at 1 MiB.
	exportPage = 4000
	// exportDelay is how long after TIME an export begins at the earliest. Before TIME, a client could
	// still write a key that the export has passed, and then one that it has yet to read. The delay
	// also covers a gateway whose clock is behind by that much.
	exportDelay = 500 * time.Millisecond
)

// An exportReader serves /at/TIME/export. Like /export, it ignores -consul-keys.
type exportReader struct{ *server }

// List implements backup.Reader. It ignores the limit, and returns all that one query yields, so no
// line is fetched twice.
func (r exportReader) List(ctx context.Context, prefix, after string, _ int,
	opt coordinator.ReadOptions) (page coordinator.Page, err error) {
	at, err := requestTime(ctx)
	if err != nil {
		return page, err
	}
	poll.Pause(ctx, at.Time().Add(exportDelay).Sub(r.router.Now()))
	if ctx.Err() != nil {
		return page, httpapi.BadRequest.WithDetail("the client has closed the connection: keep it open " +
			"until the answer has come")
	}
	lines, next, err := ReadCut(ctx, r.server, past.Query{Prefix: prefix, After: afterKey(after), From: at,
		To: at, Most: exportPage, Values: opt.Values}, ctx.Value(timeKey{}).(pastRequest).future)
	if err != nil {
		return page, clientError(err)
	}
	page.Keys = make([]coordinator.Listed, 0, len(lines))
	for _, l := range lines {
		if l.Deleted {
			continue
		}
		listed := listedOf(l, opt.Values)
		if listed.Record != nil { // an empty type would mean an unknown one, and cost a read
			listed.Record.Type = cmp.Or(listed.Record.Type, wire.NoType)
		}
		page.Keys = append(page.Keys, listed)
	}
	if next != nil {
		page.Next = next.Key
	}
	return page, nil
}

// Get implements backup.Reader. It is only called for a value that List has found damaged.
func (r exportReader) Get(ctx context.Context, key string, _ coordinator.ReadOptions) (
	record.Record, error,
) {
	at, err := requestTime(ctx)
	if err != nil {
		return record.Record{}, err
	}
	return r.readAt(ctx, key, at)
}
