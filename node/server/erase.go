package server

import (
	"context"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/erasure"
)

// erase lets the store erase the old values of a key, and reports whether a rebalance may bring one back.
func (n *node) erase(ctx context.Context, request *erasure.Request) (erasure.Report, error) {
	if err := n.replica.BeginErasure(ctx, request.Key, request.UpTo); err != nil {
		return erasure.Report{}, err
	}
	return eraseBesideRebalance(n.progress, func() (erasure.Report, error) { return n.storage.eraseKey(ctx, request) })
}

// eraseBesideRebalance calls search, and adds the node's progress in its placement to the report.
func eraseBesideRebalance(progress func() (placement.Progress, bool), search func() (erasure.Report, error)) (
	erasure.Report, error,
) {
	before, hasPlacement := progress() // a copy that ends during the search may land in a file that has been searched
	report, err := search()
	if hasPlacement {
		report.Generation = before.Generation
		report.Copying = report.Copying || before.Unsettled > 0 || before.CopiesPast
	}
	return report, err
}
