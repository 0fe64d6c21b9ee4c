package store

// A Purpose says what a Batch is for, and so how much of a Bounded store's reserve it may use. Later
// purposes get less.
type Purpose int

const (
	// ForMetadata is the purpose of tombstones, promises and the states of slots.
	ForMetadata Purpose = iota
	// ForRepair is the purpose of values that a read or a ballot under way needs on a quorum.
	ForRepair
	// ForValues is the purpose of new values, and of those that are copied in the background.
	ForValues
)

// A Bounded Store keeps a reserve on its disk. Once nothing else is free, the reserve pays for what
// reads, deletes and compaction write. Check refills it.
type Bounded interface {
	// Full reports whether the store lives on its reserve. It costs nothing.
	Full() bool
	// Admits reports whether Apply would try to store so many bytes. It costs nothing.
	Admits(p Purpose, bytes int) bool
	// BatchBytes returns the size to which batches should keep. Compaction copies a batch in one piece, and
	// the reserve has to hold that copy.
	BatchBytes() int
	// Room returns how many more bytes the store can take before it is full, and the size of the disk.
	// History and garbage count as free as far as they give way. Both are 0 if the disk has no size.
	Room() (free, size int64)
}
