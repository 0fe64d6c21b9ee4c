package controller

import (
	"context"
	"fmt"
	"time"

	"ringkv/hashring/placement"
)

// This file closes a cluster that replaces an earlier one, and opens it: see placement.Document.Closed.

// closeIfRebuilt closes the first placement of a cluster if an earlier cluster has had its service.
func (c *Controller) closeIfRebuilt(ctx context.Context, first *placement.Document) error {
	if c.o.EarlierCluster == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	trace, err := c.o.EarlierCluster(ctx)
	if err != nil {
		return fmt.Errorf("can't tell whether the new cluster replaces an earlier one: %w", err)
	}
	if trace != "" {
		first.Closed = true
		c.o.Log.Warn("the new cluster replaces an earlier one, and serves no keys until ringkv restore has run", "trace", trace)
	}
	return nil
}

// Open lets clients into a closed cluster, and does nothing to an open one. For at, see placement.Open. The error is a
// *Refusal, or says why Consul failed.
func (c *Controller) Open(ctx context.Context, at time.Time) error {
	return c.change(ctx, func(s *state) (*placement.Document, error) {
		newest, _ := s.newest()
		switch {
		case newest == nil:
			return nil, later("there is no placement yet: see ringkv status")
		case !newest.Closed:
			return nil, nil
		case s.behind():
			return nil, later("%s: try again once the nodes have restored it", s.lost(newest))
		}
		return placement.Open(newest, at)
	})
}
