package store

// A Purpose says what a Batch is for, and so how much of the store's reserve it may use. Later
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
