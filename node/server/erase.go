package server

import (
	"context"

	"ringkv/gateway/erasure"
)

// erase lets the store erase the old values of a key, and reports whether a rebalance may bring one back.
func (n *node) erase(ctx context.Context, request *erasure.Request) (erasure.Report, error) {
	before, hasPlacement := n.progress() // a copy that ends during the search may land in a file that has been searched
	report, err := n.storage.eraseKey(ctx, request)
	if hasPlacement {
		report.Generation = before.Generation
		report.Copying = report.Copying || before.Unsettled > 0 || before.CopiesPast
	}
	return report, err
}
