package repair

import (
	"time"

	"ringkv/hashring/protocol/asof"
)

// This file sizes the pages of a backfill. For each page, the other nodes search all their history files. After a week
// these are hundreds, and a page of the default size gets only one or two lines from each.

const (
	// allPagesBytes bounds the answers of all nodes to one query, which this node holds at the same time.
	allPagesBytes = 3 * asof.MaxPageBytes
	// lineBytes is the least that a line counts for, since it takes about as much memory on its way.
	lineBytes = 512
	// slowPage is how long a page may take before the next is smaller. It is far below the timeout of a query.
	slowPage = 10 * time.Second
)

// resizePage lets q ask for three times as much as the last page had. A merged page ends with its shortest answer, so
// this also limits what the others read in vain beside a node that sends only small pages.
func resizePage(q *asof.Query, last []asof.Line, took time.Duration, nodes int) {
	bytes := 0
	for i := range last {
		bytes += len(last[i].Key) + len(last[i].Value)
	}
	bytes = max(bytes, len(last)*lineBytes)
	wanted := 3 * bytes
	if took > slowPage {
		wanted = bytes / 2
	}
	q.PageBytes = min(wanted, asof.MaxPageBytes, allPagesBytes/max(nodes, 1))
	q.Most = max(pageLines, q.PageBytes/lineBytes)
}
