package server

import (
	"context"
	"time"

	"ringkv/hashring/base/poll"
)

// upgradeRetry is the time between attempts to record a final upgrade, which a full disk can prevent.
const upgradeRetry = 5 * time.Second

// followGate opens the gate if the data directory says that the upgrade is final. Otherwise it records that there once the
// gate opens. So the node remembers the gate across restarts, even without Consul, and the last release can't start in its
// directory.
func (n *node) followGate() {
	switch dir := n.storage.dir; {
	case dir == nil:
		n.isUpgradeRecorded.Store(true)
	case dir.Identity().IsUpgradeFinal:
		n.isUpgradeRecorded.Store(true)
		n.WireGate.Open()
	default:
		n.Go(n.recordOpenGate)
	}
}

func (n *node) recordOpenGate(ctx context.Context) error {
	select {
	case <-n.WireGate.Opened():
	case <-ctx.Done():
		return nil
	}
	for attempt := 1; ctx.Err() == nil; attempt++ {
		err := n.storage.dir.Identity().RecordFinalUpgrade(n.storage.disk)
		if err == nil {
			n.isUpgradeRecorded.Store(true)
			break
		}
		if attempt == 1 {
			n.Log.Warn("can't record in the data directory that the upgrade is final, and keeps trying", "error", err)
		}
		poll.Pause(ctx, upgradeRetry)
	}
	return nil
}
