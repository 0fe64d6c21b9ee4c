package historyquery

import (
	"context"
	"errors"

	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A query normally goes by the present owners: it fails with asof.TooOld before a folder's adoption, and leaves out a
// folder that was released to Consul. A backup needs the changes of each stay of a folder in ringkv, so it asks by the
// owners of an earlier time. Those come from the history of the ownership table.

type pastOwnersKey struct{}

// ByPastOwners returns a context whose queries select the keys that ringkv owned at their From, each until its release.
func ByPastOwners(ctx context.Context) context.Context {
	return context.WithValue(ctx, pastOwnersKey{}, true)
}

// IsByPastOwners reports whether a context comes from ByPastOwners.
func IsByPastOwners(ctx context.Context) bool { return ctx.Value(pastOwnersKey{}) != nil }

// tablesPerPage is enough for several moves, each of which writes the ownership table a few times.
const tablesPerPage = 100

// TablesSince returns the ownership table of a time, and all later ones in order. If the history has lost one of them, the
// error is an *asof.TooOld.
func TablesSince(ctx context.Context, source Source, since record.Version) ([]*ownership.Table, error) {
	var lines []asof.Line
	q := asof.Query{Key: record.FoldersKey, From: since, To: asof.Never, Values: true, Most: tablesPerPage}
	for {
		page, next, err := source.Changes(ctx, q)
		if err != nil {
			return nil, err
		}
		lines = append(lines, page...)
		if next == nil {
			return tablesIn(lines, since)
		}
		q.After = *next
	}
}

func tablesIn(lines []asof.Line, since record.Version) (tables []*ownership.Table, loss error) {
	if len(lines) == 0 || lines[0].Version.After(since) {
		tables = append(tables, ownership.EmptyTable())
	}
	for i, l := range lines {
		switch {
		case l.Damaged && i+1 == len(lines):
			return nil, errors.New("the ownership table is damaged on all nodes that have it")
		case l.Damaged:
			loss = &asof.TooOld{Since: lines[i+1].Version.Moment()}
			continue
		}
		t, err := ownership.Decode(RecordOf(l))
		if err != nil { // early releases let clients write this key
			t = ownership.EmptyTable()
		}
		tables = append(tables, t)
	}
	if loss != nil {
		return nil, loss
	}
	return tables, nil
}
