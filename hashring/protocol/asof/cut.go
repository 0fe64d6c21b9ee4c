package asof

import (
	"time"

	"ringkv/hashring/protocol/record"
)

// A Cut says what a backup has to read so that it has every acknowledged write. It is the response of
// GET /cut.
type Cut struct {
	// Time is the point in time to read. It is a full second, and may lie a few seconds ahead.
	Time time.Time `json:"time,omitzero"`
	// Future is set if some keys are dated too far ahead to wait for. Of a key that has versions after
	// Future, the newest counts.
	Future record.Version `json:"future,omitzero"`
	// Digest changes if such a key does.
	Digest string `json:"digest,omitempty"`
	// NoHistory says that the nodes can't read a point in time, so only the present keys can be had.
	NoHistory bool `json:"no_history,omitempty"`
}
