package changeset

import "ringkv/hashring/protocol/record"

const (
	// Batch is the parameter with which the keys of a request are written or checked independently of each other, and
	// not in a transaction. The response is a BatchResult.
	Batch = "batch"
	// MaxBatchKeys is how many keys such a request may name. Larger batches would delay other clients' writes.
	MaxBatchKeys = 128
)

// A BatchResult is the body of a successful response to a request with Batch.
type BatchResult struct {
	Success bool        `json:"success"`
	Keys    []KeyResult `json:"keys"` // sorted by key
}

// A KeyResult says what a batch has done with one key. A key that isn't Done needs a request of its own, which either
// succeeds or says why not.
type KeyResult struct {
	Key     string         `json:"key"`
	Done    bool           `json:"done"`             // the key was written, or has passed its check
	Version record.Version `json:"version,omitzero"` // of the write
	Unknown bool           `json:"unknown,omitzero"` // the key isn't Done, but its write may take effect all the same
}
