package nodeclient

import (
	"context"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/erasure"
	"ringkv/hashring/protocol/usage"
)

// A Cluster is what a query of several nodes needs: which nodes there are, which of them are slow, and how to ask one.
// Programs get it from NewCluster, and pass it on whole. Tests set the functions that they use.
type Cluster struct {
	// View returns nil until a placement is known.
	View func() *placement.View
	// Silent is wire.Pool.Silent. If it is nil, no node is known to be slow.
	Silent func(node string) bool

	// These functions are the methods of a Client.
	Past     func(context.Context, placement.Member, asof.Query) (*asof.Answer, error)
	Capacity func(ctx context.Context, m placement.Member, since time.Time) (asof.Capacity, error)
	Usage    func(context.Context, placement.Member, usage.Query) (*usage.Answer, error)
	Erase    func(context.Context, placement.Member, *erasure.Request) (erasure.Report, error)
}

// NewCluster returns the Cluster whose nodes c asks.
func NewCluster(view func() *placement.View, silent func(node string) bool, c *Client) Cluster {
	return Cluster{View: view, Silent: silent, Past: c.Past, Capacity: c.Capacity, Usage: c.Usage, Erase: c.Erase}
}

// IsSilent reports whether a node has recently left requests unanswered.
func (c Cluster) IsSilent(node string) bool { return c.Silent != nil && c.Silent(node) }
