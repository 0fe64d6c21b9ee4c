package store

// A Stop says that a folder has grown by as much as a Budgeted store allows.
type Stop struct {
	Folder string // with its slash; empty for the keys outside folders, together with new top-level folders
	All    bool   // the room is used up, so all folders are stopped; Folder is empty
	Disk   bool   // the folder lacks room on the disk, and not in memory
	Locks  bool   // the folder has also used up its allowance for new keys that are locks
	// Spared says that the key in question may be created all the same: its subfolder has hardly grown, or its top-level
	// folder isn't new.
	Spared bool
}

// A Source says where a record comes from. Only what clients add counts as the growth of a folder.
type Source uint8

// The sources of records.
const (
	FromClient  Source = iota
	FromNode           // a copy of what another replica holds
	FromBulkJob        // a restore, an adoption, an undo, or a mirror's first copy
)

// A Budgeted Store counts how much of its memory and disk the keys take, and which folders grow. It refuses nothing
// itself. While the keys take less than three quarters of their room, all methods cost next to nothing.
type Budgeted interface {
	// Memory returns how many bytes the keys take, and how many they may take. size is 0 if there is no limit.
	Memory() (used, size int64)
	// ShortOfMemory reports whether the keys take more than three quarters of their memory.
	ShortOfMemory() bool
	// StopOf returns why clients should create no key of this name. They may if the result is nil or Spared.
	StopOf(key string) *Stop
	// Stops returns some of the stopped folders. It leaves out those that have a stopped subfolder.
	Stops() []Stop
	// HasMemoryFor reports whether a record of key may be stored, whoever sends it. staged is how many records come
	// before it in its batch. An urgent record may take the memory that is closed to its folder.
	HasMemoryFor(key string, staged int, urgent bool) bool
}
