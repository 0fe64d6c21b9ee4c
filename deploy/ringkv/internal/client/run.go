package client

import (
	"math"
	"math/rand/v2"

	"ringkv/hashring/protocol/record"
)

// BeginRun has the gateway mark the versions of all further writes, and returns the mark. A proxy may drop its header.
func (c *Client) BeginRun() record.Run {
	run := 1 + rand.Uint32N(math.MaxUint32)
	c.run.Store(run)
	return record.Run(run)
}
