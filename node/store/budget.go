package store

// A Stop says that a folder has grown by as much as the store allows.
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
