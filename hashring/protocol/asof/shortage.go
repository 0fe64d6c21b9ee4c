package asof

// ShortagePath is the route at which a node tells gateways its Shortage, including the key.
const ShortagePath = "/history-shortage"

// A Shortage describes the history of a node that has too little room for it. The zero Shortage means that there is
// enough.
type Shortage struct {
	// Short says that history reaches back less far than -history, because its oldest files were evicted.
	Short            bool  `json:"short"`
	ReachSeconds     int64 `json:"reach_seconds"`
	RetentionSeconds int64 `json:"retention_seconds"` // -history
	// Thinning says that the node drops old values of a key that is still being rewritten.
	Thinning bool `json:"thinning"`
	// LimitBytes is the room that history has. ByDisk says that the disk's free space sets it, and not -history-size.
	LimitBytes int64 `json:"limit_bytes"`
	ByDisk     bool  `json:"by_disk"`
	// NeededBytes is the -history-size that -history needs at the present rate of writes, and MissingDiskBytes how much
	// of that the disk lacks. Both are zero unless Short is set, and if the node can't tell.
	NeededBytes      int64 `json:"needed_bytes,omitempty"`
	MissingDiskBytes int64 `json:"missing_disk_bytes,omitempty"`
	// Key is the key with the most history if Short is set, and else the one that is thinned. KeyPercent is its share.
	// Both are zero if no key stands out. A node's /status needs no token, and so leaves out Key.
	Key        string `json:"key,omitempty"`
	KeyPercent int    `json:"key_percent"`
}
