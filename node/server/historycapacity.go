package server

import (
	"time"

	"ringkv/hashring/protocol/asof"
)

// historyCapacity returns the store's capacity for history, with the flag that an operator would have to change.
func (n *node) historyCapacity(since time.Time) asof.Capacity {
	cfg, capacity := &n.cfg, n.storage.historyCapacity(since)
	capacity.Since = n.storage.Stats().PastSince
	switch {
	case cfg.store == "memory":
		capacity.Flag = "-store memory"
	case capacity.Disabled:
		capacity.Flag = "-history 0"
	case historyLimit(cfg.historySize, cfg.historySizeGiven, cfg.historyPercent, cfg.data) < int64(cfg.historySize):
		capacity.Flag = "-history-disk-percent"
	default:
		capacity.Flag = "-history-size"
	}
	return capacity
}
