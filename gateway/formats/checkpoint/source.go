package checkpoint

import "time"

// A Source is what GET /watch/FOLDER/?paged tells about the folder as a whole.
type Source struct {
	// Copies are the parts of the folder that are mirrors themselves, and aren't promoted.
	Copies []Copy `json:"copies,omitempty"`
}

// A Copy is a part of a source that another mirror writes to.
type Copy struct {
	// Subfolder is relative to the source's folder. It is empty if the part may be anywhere in that folder.
	Subfolder string `json:"subfolder,omitempty"`
	// Time and Partial come from that mirror's Checkpoint.
	Time    time.Time `json:"time,omitzero"`
	Partial bool      `json:"partial,omitzero"`
}

// A Chain describes a mirror whose source has Copies.
type Chain struct {
	// Read is when the source began to read the last batch that has arrived completely.
	Read time.Time `json:"read"`
	// Partial says that an earlier mirror of the chain was in the middle of a batch.
	Partial bool `json:"partial,omitzero"`
}
