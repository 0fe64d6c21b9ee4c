package asof

// A Loss describes the history of a node that has given up a part of it because of a fault. It lasts until history has
// grown back, even if the fault has ended. The zero Loss means that there is none.
type Loss struct {
	Cause            LossCause `json:"cause"`
	ReachSeconds     int64     `json:"reach_seconds"`
	RetentionSeconds int64     `json:"retention_seconds"` // -history
}

// A LossCause is the reason for which a node has given up history.
type LossCause string

// The causes.
const (
	FullDisk       LossCause = "full_disk"       // the disk was full, or nearly so
	LostFile       LossCause = "lost_file"       // a file of history was missing, truncated or corrupt
	UnreadableFile LossCause = "unreadable_file" // the disk kept failing to read such a file
	NotRetained    LossCause = "not_retained"    // compaction couldn't create such a file
)
