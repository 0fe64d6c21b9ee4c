package server

import (
	"context"
	"time"

	"ringkv/hashring/base/poll"
)

// upgradeRetry is the time between attempts to begin a segment of the newest format, which a full disk can prevent.
const upgradeRetry = 5 * time.Second

// recordOpenGate gives the store the newest format once the gate is open. That is how the node remembers the gate across
// restarts, even without Consul, and what keeps the last release from starting in its directory.
func (n *node) recordOpenGate(ctx context.Context) error {
	select {
	case <-n.WireGate.Opened():
	case <-ctx.Done():
		return nil
	}
	for n.storage.UpgradeFormat(ctx) != nil && ctx.Err() == nil { // the store logs why it can't write
		poll.Pause(ctx, upgradeRetry)
	}
	return nil
}
