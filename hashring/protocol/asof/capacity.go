package asof

import "time"

// CapacityPath is the route at which a node tells gateways its Capacity. The optional parameter since is a time in
// RFC 3339.
const CapacityPath = "/history-capacity"

// FreeShare divides the disk space that would be free without history. By default, history may always take one part.
const FreeShare = 10

// A Capacity says how much history a node can keep, and how much of that is spoken for.
type Capacity struct {
	// Disabled says that the node keeps no history. All sizes are then zero.
	Disabled bool `json:"disabled,omitempty"`
	// Since is a time before which the node has no history.
	Since time.Time `json:"since,omitzero"`
	// Flag names the node's flag that sets LimitBytes, or the setting that disables history, such as "-history 0".
	Flag string `json:"flag"`
	// LimitBytes is the most that history may take by the node's flags.
	LimitBytes int64 `json:"limit_bytes"`
	// DiskBytes is the most that history may take on the disk now: its size, plus the free space that it may use. It
	// is negative if the disk is too full even without history.
	DiskBytes int64 `json:"disk_bytes"`
	// ShareBytes is what history may take even if DiskBytes is less: see FreeShare. It is zero if that doesn't apply.
	ShareBytes int64 `json:"share_bytes,omitempty"`
	// RetainedBytes is the size of the retained files, with their indexes, that reads as of since or later need. It is
	// zero without since.
	RetainedBytes int64 `json:"retained_bytes"`
	// GarbageBytes is the size of the obsolete lines that are still in segments. Compaction moves them into history.
	GarbageBytes int64 `json:"garbage_bytes"`
	// AppendableBytes is how much the node can append without starting a compaction, if all that reads as of since need
	// is still in segments. Such writes evict none of it, whatever the limits are. It is zero without since.
	AppendableBytes int64 `json:"appendable_bytes,omitempty"`
}
